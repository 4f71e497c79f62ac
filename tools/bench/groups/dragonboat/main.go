// One of three hosts of many dragonboat shards. ../main.ts sends it the commands of ../protocol.ts.
// Arguments: id, groups, directory, the addresses of all hosts, separated by commas.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	dragonboat "github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/logger"
	"github.com/lni/dragonboat/v4/statemachine"
)

type counter struct{ writes uint64 }

func (c *counter) Update(statemachine.Entry) (statemachine.Result, error) {
	c.writes++
	return statemachine.Result{Value: c.writes}, nil
}
func (c *counter) Lookup(any) (any, error) { return c.writes, nil }
func (c *counter) SaveSnapshot(w io.Writer, _ statemachine.ISnapshotFileCollection, _ <-chan struct{}) error {
	return json.NewEncoder(w).Encode(c.writes)
}
func (c *counter) RecoverFromSnapshot(r io.Reader, _ []statemachine.SnapshotFile, _ <-chan struct{}) error {
	return json.NewDecoder(r).Decode(&c.writes)
}
func (c *counter) Close() error { return nil }

type command struct {
	Do       string
	Groups   []uint64
	Count    int64
	InFlight int
	LimitMs  int
}

type answer map[string]any

var (
	host    *dragonboat.NodeHost
	payload = make([]byte, 256)
)

func ms(since time.Time) float64 { return float64(time.Since(since).Microseconds()) / 1000 }

func once(group uint64, limitMs int) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(limitMs)*time.Millisecond)
	defer cancel()
	_, err := host.SyncPropose(ctx, host.GetNoOPSession(group), payload)
	return err
}

func inParallel(workers int, work func()) {
	var all sync.WaitGroup
	for range workers {
		all.Add(1)
		go func() { defer all.Done(); work() }()
	}
	all.Wait()
}

// touch writes once to each group, and retries failures until the time limit.
func touch(c command) answer {
	began := time.Now()
	var next, retries atomic.Int64
	var mutex sync.Mutex
	took, last := []float64{}, ""
	inParallel(c.InFlight, func() {
		for at := next.Add(1) - 1; at < int64(len(c.Groups)); at = next.Add(1) - 1 {
			for own := time.Now(); ms(began) < float64(c.LimitMs); time.Sleep(100 * time.Millisecond) {
				err := once(c.Groups[at], 1000)
				mutex.Lock()
				if err == nil {
					took = append(took, ms(own))
				} else {
					last = err.Error()
				}
				mutex.Unlock()
				if err == nil {
					break
				}
				retries.Add(1)
			}
		}
	})
	return answer{"took": took, "retries": retries.Load(), "error": last, "ms": ms(began)}
}

func load(c command) answer {
	began := time.Now()
	var next, done, failed atomic.Int64
	inParallel(c.InFlight, func() {
		for at := next.Add(1) - 1; at < c.Count && ms(began) < float64(c.LimitMs); at = next.Add(1) - 1 {
			if once(c.Groups[at%int64(len(c.Groups))], 30000) == nil {
				done.Add(1)
			} else {
				failed.Add(1)
				time.Sleep(20 * time.Millisecond)
			}
		}
	})
	return answer{"done": done.Load(), "failed": failed.Load(), "ms": ms(began)}
}

func main() {
	began := time.Now()
	id, _ := strconv.ParseUint(os.Args[1], 10, 64)
	groups, _ := strconv.ParseUint(os.Args[2], 10, 64)
	for _, name := range strings.Fields("raft rsm transport dragonboat logdb config raftpb tan pebblekv registry utils settings server") {
		logger.GetLogger(name).SetLevel(logger.CRITICAL)
	}
	members := map[uint64]string{}
	for at, address := range strings.Split(os.Args[4], ",") {
		members[uint64(at+1)] = address
	}
	settings := config.NodeHostConfig{NodeHostDir: os.Args[3], RTTMillisecond: 100, RaftAddress: members[id]}
	var err error
	if host, err = dragonboat.NewNodeHost(settings); err != nil {
		panic(err)
	}
	var started atomic.Uint64
	inParallel(16, func() {
		for group := started.Add(1); group <= groups; group = started.Add(1) {
			shard := config.Config{ShardID: group, ReplicaID: id, HeartbeatRTT: 2, ElectionRTT: 15, CheckQuorum: true,
				PreVote: true, Quiesce: true}
			create := func(uint64, uint64) statemachine.IStateMachine { return &counter{} }
			if err := host.StartReplica(members, false, create, shard); err != nil {
				panic(err)
			}
		}
	})
	out := json.NewEncoder(os.Stdout)
	out.Encode(answer{"ms": ms(began)})
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 1<<24)
	for lines.Scan() {
		var c command
		json.Unmarshal(lines.Bytes(), &c)
		switch c.Do {
		case "touch":
			out.Encode(touch(c))
		case "load":
			out.Encode(load(c))
		case "led":
			led := []uint64{}
			for group := uint64(1); group <= groups; group++ {
				if leader, _, isKnown, _ := host.GetLeaderID(group); isKnown && leader == id {
					led = append(led, group)
				}
			}
			out.Encode(answer{"led": led})
		case "memory":
			debug.FreeOSMemory()
			var memory runtime.MemStats
			runtime.ReadMemStats(&memory)
			out.Encode(answer{"heap": memory.HeapAlloc})
		}
	}
}
