// The unmodified PD client that client-go's master uses, against real stores. Unlike those of the releases, it looks regions
// up by QueryRegion, and reads the safe points by GetGCState.
//
// The arguments are addresses of stores. The program takes timestamps and looks regions up until it reads a line from standard
// input, and prints a line for each hundred turns. In the meantime the test splits and merges regions, and moves and kills
// leaders. A call may fail while a store is down.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	pd "github.com/tikv/pd/client"
	"github.com/tikv/pd/client/constants"
	"github.com/tikv/pd/client/opt"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	client, err := pd.NewClientWithContext(ctx, "test", os.Args[1:], pd.SecurityOption{}, opt.WithEnableRouterClient(true))
	check(err)
	defer client.Close()
	last, err := timestamp(ctx, client)
	check(err)
	safePoints(ctx, client, last)

	var isStopped atomic.Bool
	go func() {
		_, err := bufio.NewReader(os.Stdin).ReadString('\n')
		check(err)
		isStopped.Store(true)
	}()
	count := 0
	// The pause keeps the program's lines from running ahead of the test.
	for ; !isStopped.Load(); time.Sleep(5 * time.Millisecond) {
		now, err := timestamp(ctx, client)
		if err != nil || lookUp(ctx, client, fmt.Sprintf("go/span-%04d", count*37%1000)) != nil {
			continue
		}
		expect(now > last, "timestamp %d follows %d", now, last)
		last = now
		if count++; count%100 == 0 {
			fmt.Println("a hundred more")
		}
	}
	neighbours(ctx, client)
	safePoints(ctx, client, last)
	fmt.Printf("end: %d lookups\n", count)
}

func timestamp(ctx context.Context, client pd.Client) (uint64, error) {
	physical, logical, err := client.GetTS(ctx)
	return uint64(physical<<18 + logical), err
}

func lookUp(ctx context.Context, client pd.Client, key string) error {
	region, err := client.GetRegion(ctx, []byte(key))
	if err != nil {
		return err
	}
	if region == nil {
		return fmt.Errorf("the region of %s has not reported its split yet", key)
	}
	start, end := string(region.Meta.StartKey), string(region.Meta.EndKey)
	expect(start <= key && (key < end || end == "") && region.Leader.GetStoreId() != 0, "%s is in %+v", key, region)
	return nil
}

// neighbours tries the two other kinds of query, once the regions are at rest.
func neighbours(ctx context.Context, client pd.Client) {
	right, err := client.GetRegion(ctx, []byte("go/span-0500"))
	check(err)
	left, err := client.GetPrevRegion(ctx, right.Meta.StartKey)
	check(err)
	left, err = client.GetRegionByID(ctx, left.Meta.Id)
	check(err)
	expect(string(left.Meta.EndKey) == string(right.Meta.StartKey), "%v comes before %v", left.Meta, right.Meta)
}

func safePoints(ctx context.Context, client pd.Client, point uint64) {
	controller := client.GetGCInternalController(constants.NullKeyspaceID)
	_, err := controller.AdvanceTxnSafePoint(ctx, point)
	check(err)
	state, err := client.GetGCStatesClient(constants.NullKeyspaceID).GetGCState(ctx)
	check(err)
	expect(state.TxnSafePoint == point, "the safe point is %d, not %d", state.TxnSafePoint, point)
}

func check(err error) {
	expect(err == nil, "%+v", err)
}

func expect(holds bool, format string, arguments ...any) {
	if !holds {
		panic(fmt.Sprintf(format, arguments...))
	}
}
