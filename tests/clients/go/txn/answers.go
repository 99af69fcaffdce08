package main

import (
	"context"
	"sync"
	"time"

	"github.com/tikv/client-go/v2/tikv"
	"github.com/tikv/client-go/v2/tikvrpc"
	"github.com/tikv/client-go/v2/txnkv"
)

// countAnswers returns the number of answers without a region error that each store gives to one command during the work.
// The client retries, and falls back to the leader, without telling its caller.
func countAnswers(client *txnkv.Client, command string, work func()) map[string]int {
	answers := &counter{Client: client.GetTiKVClient(), command: command, counts: map[string]int{}}
	client.SetTiKVClient(answers)
	defer client.SetTiKVClient(answers.Client)
	work()
	return answers.counts
}

type counter struct {
	tikv.Client
	command string
	mutex   sync.Mutex
	counts  map[string]int
}

func (c *counter) SendRequest(ctx context.Context, store string, request *tikvrpc.Request, timeout time.Duration) (*tikvrpc.Response, error) {
	response, err := c.Client.SendRequest(ctx, store, request, timeout)
	if err == nil && request.Type.String() == c.command {
		if refusal, _ := response.GetRegionError(); refusal == nil {
			c.mutex.Lock()
			defer c.mutex.Unlock()
			c.counts[store]++
		}
	}
	return response, err
}
