//go:build recent

// The calls of `measure costs`, through the unmodified stock Go client.
//
// The arguments are addresses of stores with keyspaces. Each line of standard input is an order in JSON. The program repeats its
// call, and answers with the number of calls.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pingcap/kvproto/pkg/kvrpcpb"
	"github.com/tikv/client-go/v2/kv"
	"github.com/tikv/client-go/v2/rawkv"
	"github.com/tikv/client-go/v2/tikv"
	"github.com/tikv/client-go/v2/txnkv"
)

// tests/examples/measure/costs/calls.rs explains the fields.
type order struct {
	Call, Prefix                           string
	Keys, Slots, Stride, CallsMax, Callers int
	Millis                                 int
	Values                                 []string
}

type clients struct {
	raw *rawkv.Client
	txn *txnkv.Client
}

var ctx = context.Background()

func main() {
	raw := must(rawkv.NewClientWithOpts(ctx, os.Args[1:], rawkv.WithAPIVersion(kvrpcpb.APIVersion_V2)))
	both := clients{raw.SetAtomicForCAS(true), must(txnkv.NewClient(os.Args[1:], txnkv.WithAPIVersion(kvrpcpb.APIVersion_V2)))}
	for orders, next := json.NewDecoder(os.Stdin), (order{}); orders.Decode(&next) == nil; {
		fmt.Println(both.repeat(next))
	}
}

func (c clients) repeat(o order) int64 {
	var turns, done atomic.Int64
	var callers sync.WaitGroup
	end := time.Now().Add(time.Duration(o.Millis) * time.Millisecond)
	for caller := 0; caller < o.Callers; caller++ {
		callers.Add(1)
		go func() {
			defer callers.Done()
			for turn := int(turns.Add(1)) - 1; turn < o.CallsMax && time.Now().Before(end); turn = int(turns.Add(1)) - 1 {
				keys, values := make([][]byte, o.Keys+1), make([][]byte, o.Keys)
				for at := range keys {
					keys[at] = fmt.Appendf(nil, "%s/%09d/items", o.Prefix, turn*o.Stride%o.Slots*o.Keys+at)
				}
				for at := range values {
					values[at] = []byte(o.Values[(turn+at)%len(o.Values)])
				}
				if count := c.call(o.Call, keys[:o.Keys], keys[o.Keys], values); count != o.Keys {
					panic(fmt.Sprintf("%s has %d keys of %d", o.Call, count, o.Keys))
				}
				done.Add(1)
			}
		}()
	}
	callers.Wait()
	return done.Load()
}

// call returns the number of keys that it has found or written.
func (c clients) call(name string, keys [][]byte, end []byte, values [][]byte) int {
	key, value, count := keys[0], values[0], len(keys)
	switch name {
	case "get":
		return found(must(c.raw.Get(ctx, key)))
	case "TTL":
		return is(must(c.raw.GetKeyTTL(ctx, key)) != nil)
	case "batch get":
		return found(must(c.raw.BatchGet(ctx, keys))...)
	case "scan":
		return scanned(c.raw.Scan(ctx, key, end, count))
	case "reverse scan":
		return scanned(c.raw.ReverseScan(ctx, end, key, count))
	case "key-only scan":
		return scanned(c.raw.Scan(ctx, key, end, count, rawkv.ScanKeyOnly()))
	case "checksum":
		return int(must(c.raw.Checksum(ctx, key, end)).TotalKvs)
	case "put":
		check(c.raw.Put(ctx, key, value))
	case "put with TTL":
		check(c.raw.PutWithTTL(ctx, key, value, 3600))
	case "compare-and-swap":
		_, isSwapped, err := c.raw.CompareAndSwap(ctx, append(key, '+'), nil, value)
		return is(must(isSwapped, err))
	case "delete":
		check(c.raw.Delete(ctx, key))
	case "batch put", "large batch put":
		check(c.raw.BatchPut(ctx, keys, values))
	case "batch delete":
		check(c.raw.BatchDelete(ctx, keys))
	case "range deletion":
		check(c.raw.DeleteRange(ctx, key, end))
	default:
		return c.transact(name, keys, end, values)
	}
	return count
}

func (c clients) transact(name string, keys [][]byte, end []byte, values [][]byte) int {
	txn := must(c.txn.Begin())
	switch name {
	case "txn get on a follower":
		txn.GetSnapshot().SetReplicaRead(kv.ReplicaReadFollower)
		fallthrough
	case "txn get":
		must(txn.Get(ctx, keys[0]))
		return 1
	case "txn batch get":
		return len(must(txn.BatchGet(ctx, keys)))
	case "txn scan":
		return visit(must(txn.Iter(keys[0], end)))
	case "txn reverse scan":
		return visit(must(txn.IterReverse(end, keys[0])))
	case "pessimistic commit":
		txn.SetPessimistic(true)
		check(txn.LockKeys(ctx, kv.NewLockCtx(txn.StartTS(), kv.LockAlwaysWait, time.Now()), keys[0]))
	}
	txn.SetEnable1PC(name != "async commit" && name != "two-phase commit")
	txn.SetEnableAsyncCommit(name != "two-phase commit")
	for at, key := range keys {
		check(txn.Set(key, values[at]))
	}
	check(txn.Commit(ctx))
	return len(keys)
}

func visit(rest tikv.Iterator) (count int) {
	for ; rest.Valid(); check(rest.Next()) {
		count++
	}
	return count
}

func found(values ...[]byte) (count int) {
	for _, value := range values {
		count += is(value != nil)
	}
	return count
}

func scanned(keys, _ [][]byte, err error) int {
	return len(must(keys, err))
}

func is(condition bool) int {
	if condition {
		return 1
	}
	return 0
}

func must[T any](result T, err error) T {
	check(err)
	return result
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
