// The stock Go client goes on with a bank after the promotion of a standby.
//
// The arguments are addresses of stores. The keyspace "shop" has twenty accounts, which began with 100 each.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"

	"github.com/pingcap/kvproto/pkg/kvrpcpb"
	"github.com/tikv/client-go/v2/txnkv"
)

const accounts = 20

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx := context.Background()
	client := must(txnkv.NewClient(os.Args[1:], txnkv.WithAPIVersion(kvrpcpb.APIVersion_V2), txnkv.WithKeyspace("shop")))
	for payer := 0; payer < accounts; payer++ {
		txn, sum := must(client.Begin()), 0
		changes := map[int]int{payer: -payer, (payer + 1) % accounts: payer}
		for at := 0; at < accounts; at++ {
			key := []byte(fmt.Sprintf("account-%02d", at))
			// The result of Get differs between releases.
			found := must(txn.Iter(key, append(key[:len(key):len(key)], 0)))
			balance := must(strconv.Atoi(string(found.Value())))
			found.Close()
			sum += balance
			must(0, txn.Set(key, []byte(strconv.Itoa(balance+changes[at]))))
		}
		if sum != 100*accounts {
			log.Fatalf("the accounts sum to %d", sum)
		}
		must(0, txn.Commit(ctx))
	}
}
