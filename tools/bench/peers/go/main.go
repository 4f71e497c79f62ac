// A member of another Raft system that takes the commands of ../../support/node-commands.ts, over the channel that Node.js
// opens to a child: lines of JSON on descriptor 3. The load runs in this process, as it does for the library.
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

type given struct {
	NodeID    int
	Directory string
	Addresses []string
	Bytes     int
	Keys      uint64
	Load      load
}

// As `proposeTimeoutMs` of the library.
const callLimit = 10 * time.Second

// What a member answers when it did not take a request.
var errRefused = errors.New("refused")

var started member

func answer(command string, g given) (any, error) {
	var count atomic.Uint64
	key := func() string { return fmt.Sprintf("key-%08d", count.Add(1)%max(1, g.Keys)) }
	value := strings.Repeat("v", max(0, g.Bytes-len(key())))
	put := func() error { return started.put(key(), value, callLimit) }
	var err error
	switch command {
	case "start":
		started, err = map[string]func(given) (member, error){"hashicorp": startHashicorp, "etcd": startEtcd}[os.Args[1]](g)
		return map[string]any{"address": g.Addresses[g.NodeID-1], "startMs": 0}, err
	case "propose":
		return closedLoop(put, g.Load)
	case "read":
		return closedLoop(func() error { return started.get(key()) }, g.Load)
	case "offer":
		return openLoop(put, g.Load), nil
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
	return nil, fmt.Errorf("there is no command %q", command)
}

func main() {
	channel := os.NewFile(3, "channel")
	questions, replies := json.NewDecoder(channel), json.NewEncoder(channel)
	var writing sync.Mutex
	for {
		var question struct {
			ID      int
			Command string
			Given   given
		}
		if questions.Decode(&question) != nil {
			return
		}
		go func() {
			result, err := answer(question.Command, question.Given)
			reply := map[string]any{"id": question.ID, "type": "done", "answer": result}
			if err != nil {
				reply = map[string]any{"id": question.ID, "type": "failed", "code": "", "message": err.Error()}
			}
			writing.Lock()
			defer writing.Unlock()
			if replies.Encode(reply) != nil {
				os.Exit(1)
			}
		}()
	}
}
