package main

import (
	"context"
	"strings"

	"github.com/tikv/client-go/v2/tikv"
	"github.com/tikv/client-go/v2/txnkv"
)

// The option that begins a pipelined transaction. Release 2.0.7 has none, and later branches differ in its name.
var pipelining tikv.TxnOption

// pipelined expects the store's refusal by name, and no retry of it.
func pipelined(ctx context.Context, client *txnkv.Client) {
	flushes := countAnswers(client, "Flush", func() {
		txn, err := client.Begin(pipelining)
		check(err)
		check(txn.Set([]byte("go/flushed"), []byte("1")))
		err = txn.Commit(ctx)
		expect(err != nil && strings.Contains(err.Error(), "pipelined"), "not refused by name: %v", err)
	})
	total := 0
	for _, count := range flushes {
		total += count
	}
	expect(total == 1, "the stores have answered %d flushes", total)
}
