// A bulk job of the unmodified stock Go client, which writes as fast as it can until its input ends.
//
// The arguments are addresses of stores. SHEAF_CERTS names the directory of its certificate.
package main

import (
	"context"
	"fmt"
	"io"
	"math/rand"
	"os"

	"github.com/tikv/client-go/v2/config"
	"github.com/tikv/client-go/v2/rawkv"
)

const (
	writers    = 256
	batchPairs = 16
	valueBytes = 500
)

func main() {
	ctx, certs := context.Background(), os.Getenv("SHEAF_CERTS")
	security := config.NewSecurity(certs+"/ca.crt", certs+"/tls.crt", certs+"/tls.key", nil)
	client, err := rawkv.NewClientWithOpts(ctx, os.Args[1:], rawkv.WithSecurity(security))
	if err != nil {
		panic(err)
	}
	for writer := 0; writer < writers; writer++ {
		go write(ctx, client, rand.New(rand.NewSource(int64(writer))))
	}
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		panic(err)
	}
}

func write(ctx context.Context, client *rawkv.Client, random *rand.Rand) {
	value := make([]byte, valueBytes)
	random.Read(value)
	for {
		var keys, values [][]byte
		for at := 0; at < batchPairs; at++ {
			keys, values = append(keys, fmt.Appendf(nil, "etl/%05d", random.Intn(50_000))), append(values, value)
		}
		// The client backs off from a busy store by itself, and fails only after 20 s.
		if err := client.BatchPut(ctx, keys, values); err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
	}
}
