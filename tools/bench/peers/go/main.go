// Runs one member of another Raft implementation. It serves the methods of ../../support/node-methods.ts in the format of
// tools/shared/rpc.ts, on the Node.js IPC channel: one JSON message per line on file descriptor 3. The load is generated
// in this process, as it is for the library.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

type member interface {
	put(key, value string, limit time.Duration) error
	get(key string) error
	status() (isLeader bool, term uint64)
}

type params struct {
	NodeID    int
	Directory string
	Addresses []string
	Bytes     int
	Keys      uint64
	Load      load
	Schedule  []int64
}

// The same as the library's default `proposeTimeoutMs`.
const callTimeout = 10 * time.Second

// The member rejected the request because it is overloaded.
var errRejected = errors.New("rejected")

var starters = map[string]func(params) (member, error){
	"hashicorp":           startHashicorp,
	"hashicorp-documents": startHashicorpDocuments,
	"hashicorp-ledger":    startHashicorpLedger,
	"etcd":                startEtcd,
}

var started member

func handle(method string, p params) (any, error) {
	var count atomic.Uint64
	key := func() string { return fmt.Sprintf("key-%08d", count.Add(1)%max(1, p.Keys)) }
	value := strings.Repeat("v", max(0, p.Bytes-len(key())))
	put := func() error { return started.put(key(), value, callTimeout) }
	get := func() error { return started.get(key()) }
	var err error
	switch method {
	case "start":
		started, err = starters[os.Args[1]](p)
		return map[string]any{"address": p.Addresses[p.NodeID-1]}, err
	case "propose":
		return closedLoop(put, p.Load)
	case "read":
		return closedLoop(get, p.Load)
	case "propose-on-schedule":
		return runSchedule(put, p.Schedule)
	case "read-on-schedule":
		return runSchedule(get, p.Schedule)
	case "offer":
		return openLoop(put, p.Load), nil
	case "propose-until-done":
		for started.put(key(), value, 200*time.Millisecond) != nil {
			time.Sleep(time.Millisecond)
		}
		return nil, nil
	case "status":
		var usage syscall.Rusage
		err = syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
		isLeader, term := started.status()
		return map[string]any{"isLeader": isLeader, "term": term, "cpuUs": (usage.Utime.Nano() + usage.Stime.Nano()) / 1000}, err
	}
	return nil, fmt.Errorf("unknown method %q", method)
}

func main() {
	channel := os.NewFile(3, "channel")
	requests, responses := json.NewDecoder(channel), json.NewEncoder(channel)
	var writing sync.Mutex
	for {
		var request struct {
			ID     int
			Method string
			Params params
		}
		if requests.Decode(&request) != nil {
			return
		}
		go func() {
			result, err := handle(request.Method, request.Params)
			response := map[string]any{"id": request.ID, "type": "done", "result": result}
			if err != nil {
				response = map[string]any{"id": request.ID, "type": "failed", "code": "", "message": err.Error()}
			}
			writing.Lock()
			defer writing.Unlock()
			if responses.Encode(response) != nil {
				os.Exit(1)
			}
		}()
	}
}
