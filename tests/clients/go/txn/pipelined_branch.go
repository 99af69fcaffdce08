//go:build recent && !master

package main

import "github.com/tikv/client-go/v2/tikv"

func init() {
	pipelining = tikv.WithPipelinedMemDB()
}
