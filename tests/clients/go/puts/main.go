// A load of puts from the unmodified stock Go client, for `measure versus`.
//
// The arguments are addresses of stores. After a warm-up the program prints its number of puts each second, until it is
// killed or its output is closed.
package main

import (
	"context"
	"fmt"
	"math"
	"math/rand"
	"os"
	"sync/atomic"
	"time"

	"github.com/tikv/client-go/v2/config"
	"github.com/tikv/client-go/v2/rawkv"
)

const (
	writers    = 512
	keyCount   = 100_000
	valueBytes = 256
	// The client looks up nearly all regions during these puts.
	warmUpCount = 5_000
)

func main() {
	ctx := context.Background()
	client, err := rawkv.NewClient(ctx, os.Args[1:], config.DefaultConfig().Security)
	check(err)
	var count atomic.Int64
	for writer := int64(0); writer < writers; writer++ {
		random := rand.New(rand.NewSource(writer))
		go func() {
			for {
				key := fmt.Appendf(nil, "%016x", uint64(random.Intn(keyCount))*(math.MaxUint64/keyCount))
				value := make([]byte, valueBytes)
				random.Read(value)
				check(client.Put(ctx, key, value))
				count.Add(1)
			}
		}()
	}
	for range time.Tick(time.Second) {
		if done := count.Load(); done >= warmUpCount {
			fmt.Println("puts:", done)
		}
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
