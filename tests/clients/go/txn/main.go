// The transactions of the unmodified stock Go client against real stores.
//
// The arguments are addresses of stores. The program tries the calls, and a deadlock. Then it moves money between accounts in
// every mode until it reads a line from standard input, and prints a line for each hundred transfers. In the meantime the test
// splits and merges regions, and moves and kills leaders. The accounts must sum to zero in every snapshot, and in the end every
// acknowledged transfer must have its receipt. KEYSPACE may name a keyspace.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"math/rand"
	"os"
	"reflect"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pingcap/kvproto/pkg/kvrpcpb"
	tikverr "github.com/tikv/client-go/v2/error"
	"github.com/tikv/client-go/v2/kv"
	"github.com/tikv/client-go/v2/txnkv"
)

// The last three tellers lock their accounts.
const tellers = 6

// Files with the tag `recent` add the checks that release 2.0.7 cannot compile.
var checks = []func(context.Context, *txnkv.Client){calls, deadlock, followerReads}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	var options []txnkv.ClientOpt
	if name := os.Getenv("KEYSPACE"); name != "" {
		options = append(options, txnkv.WithAPIVersion(kvrpcpb.APIVersion_V2), txnkv.WithKeyspace(name))
	}
	client, err := txnkv.NewClient(os.Args[1:], options...)
	check(err)
	for _, run := range checks {
		run(ctx, client)
	}
	bank(ctx, client)
	now, err := client.GetTimestamp(ctx)
	check(err)
	point, err := client.GC(ctx, now)
	check(err)
	expect(point == now, "the safe point is %d, not %d", point, now)
	check(client.Close())
}

func calls(ctx context.Context, client *txnkv.Client) {
	txn, rival := begin(client, 0), begin(client, 0)
	for at := 0; at < 3000; at++ {
		check(txn.Set([]byte(fmt.Sprintf("go/many-%04d", at)), []byte(strings.Repeat("v", 100))))
	}
	check(txn.Commit(ctx))
	_, err := rival.Get(ctx, []byte("go/many-0001"))
	expect(tikverr.IsErrNotFound(err), "an older snapshot answers %v", err)
	check(rival.Set([]byte("go/many-0001"), []byte("lost")))
	err = rival.Commit(ctx)
	expect(tikverr.IsErrWriteConflict(err) && strings.Contains(err.Error(), "write conflict"), "a conflict is %v", err)

	txn = begin(client, 0)
	found, err := txn.BatchGet(ctx, [][]byte{[]byte("go/absent"), []byte("go/many-0007"), []byte("go/many-2999")})
	check(err)
	expect(len(found) == 2 && len(scan(txn, "go/many-")) == 3000, "a batch has %d keys, or a scan misses some", len(found))
	_, err = client.DeleteRange(ctx, []byte("go/many-0010"), []byte("go/many-~"), 1)
	check(err)
	expect(len(scan(begin(client, 0), "go/many-")) == 10, "the range is not deleted")
}

func deadlock(ctx context.Context, client *txnkv.Client) {
	keys := [][]byte{[]byte("go/left"), []byte("go/right")}
	txns, ends := []*txnkv.KVTxn{begin(client, 3), begin(client, 3)}, make(chan error)
	for at, txn := range txns {
		check(lock(ctx, client, txn, keys[at]))
	}
	for at := range txns {
		go func(at int) {
			err := lock(ctx, client, txns[at], keys[1-at])
			check(txns[at].Rollback())
			ends <- err
		}(at)
	}
	var found *tikverr.ErrDeadlock
	first, second := <-ends, <-ends
	expect(errors.As(errors.Join(first, second), &found) && (first == nil || second == nil), "the locks end with %v and %v", first, second)
}

func bank(ctx context.Context, client *txnkv.Client) {
	var isStopped atomic.Bool
	var count atomic.Int64
	var receipts sync.Map
	var group sync.WaitGroup
	group.Add(tellers)
	for teller := 0; teller < tellers; teller++ {
		go func(teller int) {
			defer group.Done()
			for turn := 0; !isStopped.Load(); turn++ {
				receipt := fmt.Sprintf("go/load-%d-%d", teller, turn)
				txn := begin(client, teller)
				if turn%2 == 1 {
					txn.GetSnapshot().SetReplicaRead(kv.ReplicaReadFollower)
				}
				if transfer(ctx, txn, receipt) != nil {
					continue
				}
				receipts.Store(receipt, true)
				if count.Add(1)%100 == 0 {
					audit(client)
					fmt.Println("a hundred more")
				}
			}
		}(teller)
	}
	_, err := bufio.NewReader(os.Stdin).ReadString('\n')
	check(err)
	isStopped.Store(true)
	group.Wait()
	audit(client)
	found := scan(begin(client, 0), "go/load-")
	receipts.Range(func(receipt, _ any) bool {
		expect(found[receipt.(string)] != "", "%s is lost", receipt)
		return true
	})
	fmt.Printf("end: %d acknowledged\n", count.Load())
}

func transfer(ctx context.Context, txn *txnkv.KVTxn, receipt string) error {
	first := rand.Intn(999)
	for at, amount := range map[int]int{first: -1, first + 1 + rand.Intn(999-first): 1} {
		key := []byte(fmt.Sprintf("go/span-%04d", at))
		if txn.IsPessimistic() {
			// With the snapshot's own timestamp, a lock fails if the value is not that of the snapshot.
			if err := txn.LockKeys(ctx, kv.NewLockCtx(txn.StartTS(), 1000, time.Now()), key); err != nil {
				return errors.Join(err, txn.Rollback())
			}
		}
		value, err := txn.Get(ctx, key)
		if err != nil && !tikverr.IsErrNotFound(err) {
			return errors.Join(err, txn.Rollback())
		}
		balance, _ := strconv.Atoi(text(value))
		check(txn.Set(key, []byte(strconv.Itoa(balance+amount))))
	}
	check(txn.Set([]byte(receipt), []byte("1")))
	return txn.Commit(ctx)
}

func audit(client *txnkv.Client) {
	for _, replicas := range []kv.ReplicaReadType{kv.ReplicaReadLeader, kv.ReplicaReadFollower} {
		txn, sum := begin(client, 0), 0
		txn.GetSnapshot().SetReplicaRead(replicas)
		for _, value := range scan(txn, "go/span-") {
			balance, err := strconv.Atoi(value)
			check(err)
			sum += balance
		}
		expect(sum == 0, "the accounts sum to %d with replica read %v", sum, replicas)
	}
}

// begin returns a transaction in one of six modes.
func begin(client *txnkv.Client, mode int) *txnkv.KVTxn {
	txn, err := client.Begin()
	check(err)
	txn.SetEnableAsyncCommit(mode%3 > 0)
	txn.SetEnable1PC(mode%3 > 1)
	txn.SetPessimistic(mode >= 3)
	return txn
}

func lock(ctx context.Context, client *txnkv.Client, txn *txnkv.KVTxn, key []byte) error {
	now, err := client.GetTimestamp(ctx)
	check(err)
	return txn.LockKeys(ctx, kv.NewLockCtx(now, kv.LockAlwaysWait, time.Now()), key)
}

func scan(txn *txnkv.KVTxn, prefix string) map[string]string {
	pairs := map[string]string{}
	rest, err := txn.Iter([]byte(prefix), []byte(prefix+"~"))
	for ; err == nil && rest.Valid(); err = rest.Next() {
		pairs[string(rest.Key())] = string(rest.Value())
	}
	check(err)
	return pairs
}

// text returns a value, which the newest client wraps in a struct.
func text(value any) string {
	if raw, ok := value.([]byte); ok {
		return string(raw)
	}
	return string(reflect.ValueOf(value).FieldByName("Value").Bytes())
}

func check(err error) {
	expect(err == nil, "%+v", err)
}

func expect(holds bool, format string, arguments ...any) {
	if !holds {
		panic(fmt.Sprintf(format, arguments...))
	}
}
