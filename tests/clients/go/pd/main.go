//go:build recent

// PD's own HTTP client reads a cluster of raw keys that is split at "b" and at "m/ x". The arguments are the addresses of all
// stores, each of which has a replica of every region.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	pd "github.com/tikv/pd/client/http"
)

var ctx = context.Background()

func main() {
	addresses := os.Args[1:]
	client := pd.NewClient("sheaf-test", slices.Clone(addresses), options()...)
	expect(client != nil, "a client", addresses)
	defer client.Close()
	checkMembers(client, addresses)
	checkStores(client, addresses)
	checkRegions(client, len(addresses))

	_, err := client.GetSchedulers(ctx)
	expectError(err, "does not support /pd/api/v1/schedulers")
	expectError(client.DeleteStore(ctx, 1), "does not support DELETE /pd/api/v1/store/1")
	expectError(client.SetConfig(ctx, map[string]any{"max-replicas": 5}), "does not support POST /pd/api/v1/config")
	fmt.Println("end: all pages are right")
}

func options() []pd.ClientOption {
	folder := os.Getenv("SHEAF_CERTS")
	if folder == "" {
		return nil
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(filepath.Join(folder, "ca.crt"))))
	own := must(tls.LoadX509KeyPair(filepath.Join(folder, "tls.crt"), filepath.Join(folder, "tls.key")))
	return []pd.ClientOption{pd.WithTLSConfig(&tls.Config{RootCAs: roots, Certificates: []tls.Certificate{own}})}
}

func checkMembers(client pd.Client, addresses []string) {
	isStore := func(urls []string) bool {
		_, address, _ := strings.Cut(urls[0], "://")
		return slices.Contains(addresses, address)
	}
	version := must(client.GetPDVersion(ctx))
	expect(version == "v8.5.0", "the version", version)
	members := must(client.GetMembers(ctx))
	expect(members.Header.ClusterId != 0 && len(members.Members) == len(addresses), "all members", members)
	for _, member := range append(members.Members, members.Leader, must(client.GetLeader(ctx))) {
		expect(member.MemberId != 0 && isStore(member.ClientUrls), "a store as a member", member)
	}
	health := must(client.GetHealthStatus(ctx))
	expect(len(health) == len(addresses), "the health of all members", health)
	for _, member := range health {
		expect(member.Health && isStore(member.ClientUrls), "a healthy member", member)
	}
}

func checkStores(client pd.Client, addresses []string) {
	stores := must(client.GetStores(ctx))
	expect(stores.Count == len(addresses) && len(stores.Stores) == stores.Count, "all stores", stores)
	for _, listed := range stores.Stores {
		found := must(client.GetStore(ctx, uint64(listed.Store.ID)))
		store, status := found.Store, found.Status
		expect(store.Address == listed.Store.Address && slices.Contains(addresses, store.Address), "its address", store)
		expect(store.StateName == "Up" && status.RegionCount > 0 && strings.HasSuffix(status.Capacity, "iB"), "its state", found)
		expect(status.StartTS.Unix() == store.StartTimestamp && !status.LastHeartbeatTS.IsZero(), "its times", found)
		must(time.ParseDuration(status.Uptime))
		expectStarts(must(client.GetRegionsByStoreID(ctx, uint64(store.ID))), "", "62", "6D2F2078")
	}
	_, err := client.GetStore(ctx, 999999)
	expectError(err, "404")
}

func checkRegions(client pd.Client, replicas int) {
	all := must(client.GetRegions(ctx))
	expectStarts(all, "", "62", "6D2F2078")
	for at, key := range []string{"\x00", "m/ w\xff", "m/ x"} {
		region := must(client.GetRegionByKey(ctx, []byte(key)))
		expect(region.ID == all.Regions[at].ID && region.Epoch.Version > 1, "the key's region", region)
		expect(len(region.Peers) == replicas && slices.Contains(region.Peers, region.Leader), "its peers", region)
		same := must(client.GetRegionByID(ctx, uint64(region.ID)))
		expect(same.StartKey == region.StartKey && same.EndKey == region.EndKey, "the same region", same)
	}
	expectStarts(must(client.GetRegionsByKeyRange(ctx, pd.NewKeyRange([]byte("c\xff"), nil), -1)), "62", "6D2F2078")
	expectStarts(must(client.GetRegionsByKeyRange(ctx, pd.NewKeyRange(nil, []byte("m/ x")), -1)), "", "62")
	expectStarts(must(client.GetRegionsByKeyRange(ctx, pd.NewKeyRange(nil, nil), 1)), "")
}

func expectStarts(list *pd.RegionsInfo, starts ...string) {
	hasStart := func(region pd.RegionInfo, start string) bool { return region.StartKey == start }
	isRight := int(list.Count) == len(starts) && slices.EqualFunc(list.Regions, starts, hasStart)
	expect(isRight, fmt.Sprintf("regions at %q", starts), list)
}

func expectError(err error, words string) {
	expect(err != nil && strings.Contains(err.Error(), words), words, err)
}

func expect(isTrue bool, what string, found any) {
	if !isTrue {
		log.Fatalf("expected %s, found %+v", what, found)
	}
}

func must[T any](value T, err error) T {
	expect(err == nil, "no error", err)
	return value
}
