//go:build recent

package main

import (
	"context"
	"strings"

	"github.com/tikv/client-go/v2/tikv"
	"github.com/tikv/client-go/v2/txnkv"
)

func init() {
	checks = append(checks, pipelined)
}

// pipelined expects the store's refusal by name, and no retry of it.
func pipelined(ctx context.Context, client *txnkv.Client) {
	flushes := countAnswers(client, "Flush", func() {
		txn, err := client.Begin(tikv.WithPipelinedMemDB())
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
