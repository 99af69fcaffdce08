// A large transaction of the unmodified stock Go client, beside a raw batch put of the same pairs.
//
// The arguments are addresses of stores with keyspaces. The program checks the committed pairs, and prints the byte rates.
package main

import (
	"bytes"
	"context"
	"fmt"
	"math/rand"
	"os"
	"time"

	"github.com/pingcap/kvproto/pkg/kvrpcpb"
	"github.com/tikv/client-go/v2/rawkv"
	"github.com/tikv/client-go/v2/txnkv"
)

const (
	keyCount  = 60_000
	pairBytes = 500
	rounds    = 3
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	var raw, txn float64
	for round := 0; round <= rounds; round++ {
		keys, values := pairs(round)
		putting, committing := put(ctx, keys, values).Seconds(), commit(ctx, keys, values).Seconds()
		fmt.Printf("round %d: raw batch put %.2f s, transaction %.2f s\n", round, putting, committing)
		// In the first round the stores fault their memory in, which would flatter the transaction.
		if round > 0 {
			raw, txn = raw+putting, txn+committing
		}
	}
	const megabytes = rounds * keyCount * pairBytes / 1e6
	fmt.Printf("raw batch put: %.1f MB/s, transaction: %.1f MB/s, ratio: %.2f\n", megabytes/raw, megabytes/txn, raw/txn)
}

func pairs(round int) (keys, values [][]byte) {
	random := rand.New(rand.NewSource(int64(round)))
	for at := 0; at < keyCount; at++ {
		key := fmt.Appendf(nil, "go/bulk-%d-%06d", round, at)
		value := make([]byte, pairBytes-len(key))
		random.Read(value)
		keys, values = append(keys, key), append(values, value)
	}
	return keys, values
}

func put(ctx context.Context, keys, values [][]byte) time.Duration {
	client, err := rawkv.NewClientWithOpts(ctx, os.Args[1:], rawkv.WithAPIVersion(kvrpcpb.APIVersion_V2))
	check(err)
	defer client.Close()
	began := time.Now()
	check(client.BatchPut(ctx, keys, values))
	return time.Since(began)
}

// commit returns the time until the commit is acknowledged. The client commits the secondaries after that.
func commit(ctx context.Context, keys, values [][]byte) time.Duration {
	client, err := txnkv.NewClient(os.Args[1:], txnkv.WithAPIVersion(kvrpcpb.APIVersion_V2))
	check(err)
	defer client.Close()
	began := time.Now()
	txn, err := client.Begin()
	check(err)
	for at, key := range keys {
		check(txn.Set(key, values[at]))
	}
	check(txn.Commit(ctx))
	took := time.Since(began)

	txn, err = client.Begin()
	check(err)
	rest, err := txn.Iter(keys[0], nil)
	check(err)
	for at, key := range keys {
		if !rest.Valid() || !bytes.Equal(rest.Key(), key) || !bytes.Equal(rest.Value(), values[at]) {
			panic(fmt.Sprintf("%s is missing, or has another value", key))
		}
		check(rest.Next())
	}
	return took
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
