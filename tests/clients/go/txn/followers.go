package main

import (
	"context"
	"fmt"
	"strconv"

	"github.com/tikv/client-go/v2/kv"
	"github.com/tikv/client-go/v2/txnkv"
)

func followerReads(ctx context.Context, client *txnkv.Client) {
	readAtReplicas(ctx, client, false)
	readAtReplicas(ctx, client, true)
}

// readAtReplicas reads each commit at once from any replica. All three must serve.
func readAtReplicas(ctx context.Context, client *txnkv.Client, isStale bool) {
	key := []byte("go/followed")
	gets := countAnswers(client, "Get", func() {
		for turn := 0; turn < 150; turn++ {
			writer := begin(client, turn%3)
			check(writer.Set(key, []byte(strconv.Itoa(turn))))
			check(writer.Commit(ctx))
			snapshot := begin(client, 0).GetSnapshot()
			snapshot.SetReplicaRead(kv.ReplicaReadMixed)
			snapshot.SetIsStalenessReadOnly(isStale)
			value, err := snapshot.Get(ctx, key)
			check(err)
			expect(text(value) == strconv.Itoa(turn), "a replica has %s after commit %d", text(value), turn)
		}
	})
	expect(len(gets) == 3, "not every replica serves reads: %v", gets)
	fmt.Println("gets by store:", gets)
}
