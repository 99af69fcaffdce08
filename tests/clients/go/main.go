// The unmodified stock Go client against real stores.
//
// The arguments are addresses of stores. The program tries every raw call. Then it writes and scans without pause until it
// reads a line from standard input, and prints a line for each hundred writes. In the meantime the test splits and merges
// regions, and moves and kills leaders. Every scan must return each key once and in order, and in the end every acknowledged
// write must be there. KEYSPACE may name a keyspace.
package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc64"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pingcap/kvproto/pkg/kvrpcpb"
	"github.com/tikv/client-go/v2/config"
	"github.com/tikv/client-go/v2/rawkv"
)

const writers = 4

var keyspace = os.Getenv("KEYSPACE")

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	security := config.DefaultConfig().Security
	if certs := os.Getenv("SHEAF_CERTS"); certs != "" {
		security = config.NewSecurity(certs+"/ca.crt", certs+"/tls.crt", certs+"/tls.key", nil)
	}
	if compression := os.Getenv("COMPRESSION"); compression != "" {
		config.UpdateGlobal(func(all *config.Config) { all.TiKVClient.GrpcCompressionType = compression })
	}
	options := []rawkv.ClientOpt{rawkv.WithSecurity(security)}
	if keyspace != "" {
		options = append(options, rawkv.WithAPIVersion(kvrpcpb.APIVersion_V2), rawkv.WithKeyspace(keyspace))
	}
	client, err := rawkv.NewClientWithOpts(ctx, os.Args[1:], options...)
	check(err)
	points(ctx, client)
	emptyKey(ctx, client)
	batchesAndScans(ctx, client)
	swaps(ctx, client)
	if os.Getenv("LARGE") != "" {
		largeValues(ctx, client)
	}
	load(ctx, client)
	check(client.Close())
}

func points(ctx context.Context, client *rawkv.Client) {
	value, err := client.Get(ctx, []byte("go/absent"))
	check(err)
	expect(value == nil, "an absent key has %q", value)
	check(client.Put(ctx, []byte("go/a"), []byte("1")))
	value, err = client.Get(ctx, []byte("go/a"))
	check(err)
	expect(string(value) == "1", "the key has %q", value)
	check(client.Delete(ctx, []byte("go/a")))
	value, err = client.Get(ctx, []byte("go/a"))
	check(err)
	expect(value == nil, "a deleted key has %q", value)

	check(client.PutWithTTL(ctx, []byte("go/brief"), []byte("2"), 100))
	ttl, err := client.GetKeyTTL(ctx, []byte("go/brief"))
	check(err)
	expect(ttl != nil && *ttl > 90 && *ttl <= 100, "time to live: %v", ttl)
	ttl, err = client.GetKeyTTL(ctx, []byte("go/absent"))
	check(err)
	expect(ttl == nil, "an absent key has a time to live: %v", ttl)
	check(client.PutWithTTL(ctx, []byte("go/gone"), []byte("3"), 1))
	for {
		value, err = client.Get(ctx, []byte("go/gone"))
		check(err)
		if value == nil {
			break
		}
		time.Sleep(20 * time.Millisecond)
	}

	expect(client.Put(ctx, bytes.Repeat([]byte("k"), 8193), []byte("1")) != nil, "a key over 8 KiB was written")
}

func emptyKey(ctx context.Context, client *rawkv.Client) {
	key := []byte{}
	check(client.Put(ctx, key, []byte("1")))
	keys, values, err := client.Scan(ctx, key, []byte{0}, 10)
	check(err)
	same(append(keys, values...), [][]byte{key, []byte("1")})
	check(client.Delete(ctx, key))
	value, err := client.Get(ctx, key)
	check(err)
	expect(value == nil, "the deleted empty key has %q", value)
}

func batchesAndScans(ctx context.Context, client *rawkv.Client) {
	var keys, values [][]byte
	for at := 0; at < 1000; at++ {
		keys = append(keys, []byte(fmt.Sprintf("go/scan-%04d", at)))
		values = append(values, []byte(fmt.Sprintf("value-%d", at)))
	}
	check(client.BatchPut(ctx, keys, values))
	found, err := client.BatchGet(ctx, keys)
	check(err)
	same(found, values)

	start, end := []byte("go/scan-"), []byte("go/scan-~")
	gotKeys, gotValues, err := client.Scan(ctx, start, end, 10240)
	check(err)
	same(gotKeys, keys)
	same(gotValues, values)
	gotKeys, _, err = client.Scan(ctx, start, end, 10)
	check(err)
	same(gotKeys, keys[:10])
	gotKeys, _, err = client.ReverseScan(ctx, end, start, 3)
	check(err)
	same(gotKeys, [][]byte{keys[999], keys[998], keys[997]})
	gotKeys, gotValues, err = client.Scan(ctx, start, end, 2, rawkv.ScanKeyOnly())
	check(err)
	same(gotKeys, keys[:2])
	same(gotValues, [][]byte{{}, {}})
	gotKeys, _, err = client.Scan(ctx, end, start, 10)
	check(err)
	same(gotKeys, nil)

	sum, err := client.Checksum(ctx, start, end)
	check(err)
	wanted := checksum(ctx, client, keys, values)
	expect(sum == wanted, "the checksum is %+v, not %+v", sum, wanted)

	check(client.BatchDelete(ctx, keys[:100]))
	gotKeys, _, err = client.Scan(ctx, start, end, 1)
	check(err)
	same(gotKeys, keys[100:101])
	check(client.DeleteRange(ctx, start, end))
	gotKeys, _, err = client.Scan(ctx, start, end, 1)
	check(err)
	same(gotKeys, nil)
}

// checksum sums the pairs as the client sends them, with the four bytes of their keyspace.
func checksum(ctx context.Context, client *rawkv.Client, keys, values [][]byte) (sum rawkv.RawChecksum) {
	var prefix []byte
	if keyspace != "" {
		found, err := client.GetPDClient().LoadKeyspace(ctx, keyspace)
		check(err)
		prefix = binary.BigEndian.AppendUint32(nil, 'r'<<24|found.GetId())
	}
	for at, key := range keys {
		pair := bytes.Join([][]byte{prefix, key, values[at]}, nil)
		sum.Crc64Xor ^= crc64.Checksum(pair, crc64.MakeTable(crc64.ECMA))
		sum.TotalKvs++
		sum.TotalBytes += uint64(len(pair))
	}
	return sum
}

func swaps(ctx context.Context, client *rawkv.Client) {
	client.SetAtomicForCAS(true)
	defer client.SetAtomicForCAS(false)
	key := []byte("go/cas")
	check(client.Delete(ctx, key))
	_, swapped, err := client.CompareAndSwap(ctx, key, nil, []byte("1"))
	check(err)
	expect(swapped, "the first value was not written")
	previous, swapped, err := client.CompareAndSwap(ctx, key, []byte("0"), []byte("2"))
	check(err)
	expect(!swapped && string(previous) == "1", "swapped %v, previous %q", swapped, previous)
	_, swapped, err = client.CompareAndSwap(ctx, key, []byte("1"), []byte("2"))
	check(err)
	expect(swapped, "the second value was not written")
	value, err := client.Get(ctx, key)
	check(err)
	expect(string(value) == "2", "the key has %q", value)
}

// largeValues writes so much at once that the client's batches may exceed the limit of a message, and asks for an answer
// above the limit.
func largeValues(ctx context.Context, client *rawkv.Client) {
	key, value := []byte("go/large"), make([]byte, 4<<20)
	var group sync.WaitGroup
	for at := 0; at < 24; at++ {
		group.Add(1)
		go func() {
			defer group.Done()
			check(client.Put(ctx, key, value))
		}()
	}
	group.Wait()
	var keys [][]byte
	for at := 0; at < 40; at++ {
		keys = append(keys, key)
	}
	_, err := client.BatchGet(ctx, keys)
	expect(err != nil && strings.Contains(err.Error(), "ask for fewer keys"), "not refused with its reason: %v", err)
}

func load(ctx context.Context, client *rawkv.Client) {
	var stopped atomic.Bool
	var done, failed, scanned, notScanned atomic.Int64
	acknowledged := make([][]string, writers)
	var group sync.WaitGroup
	var spanned [][]byte
	for at := 0; at < 1000; at++ {
		spanned = append(spanned, []byte(fmt.Sprintf("go/span-%04d", at)))
	}
	check(client.BatchPut(ctx, spanned, spanned))
	group.Add(1)
	go func() {
		defer group.Done()
		for !stopped.Load() {
			keys, values, err := client.Scan(ctx, []byte("go/span-"), []byte("go/span-~"), 10240)
			if err != nil {
				notScanned.Add(1)
				continue
			}
			same(keys, spanned)
			same(values, spanned)
			scanned.Add(1)
		}
	}()
	for writer := 0; writer < writers; writer++ {
		group.Add(1)
		go func(writer int) {
			defer group.Done()
			for at := 0; !stopped.Load(); at++ {
				key := fmt.Sprintf("go/load-%d-%d", writer, at)
				if client.Put(ctx, []byte(key), []byte(key)) == nil {
					acknowledged[writer] = append(acknowledged[writer], key)
					if done.Add(1)%100 == 0 {
						fmt.Println("a hundred more")
					}
				} else {
					failed.Add(1)
				}
			}
		}(writer)
	}
	_, err := bufio.NewReader(os.Stdin).ReadString('\n')
	check(err)
	stopped.Store(true)
	group.Wait()
	total := 0
	for _, keys := range acknowledged {
		total += len(keys)
		for len(keys) > 0 {
			count := min(len(keys), 500)
			var asked [][]byte
			for _, key := range keys[:count] {
				asked = append(asked, []byte(key))
			}
			found, err := client.BatchGet(ctx, asked)
			check(err)
			same(found, asked)
			keys = keys[count:]
		}
	}
	expect(total > 0, "nothing was written")
	expect(scanned.Load() > 0, "nothing was scanned")
	fmt.Printf("end: %d acknowledged, %d failed, %d scans, %d failed\n",
		total, failed.Load(), scanned.Load(), notScanned.Load())
}

func same(got, wanted [][]byte) {
	expect(len(got) == len(wanted), "%d instead of %d", len(got), len(wanted))
	for at := range got {
		expect(bytes.Equal(got[at], wanted[at]), "%q instead of %q", got[at], wanted[at])
	}
}

func expect(holds bool, format string, arguments ...any) {
	if !holds {
		panic(fmt.Sprintf(format, arguments...))
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
