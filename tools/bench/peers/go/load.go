package main

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

type load struct {
	InFlight   int
	Length     struct{ DurationMs, Operations float64 }
	PerSecond  float64
	DurationMs float64
}

// Each waiting caller needs a goroutine stack. Calls beyond this many in flight count as rejected, to bound memory use.
const callersMax = 100_000

func msSince(start time.Time) float64 { return time.Since(start).Seconds() * 1000 }

func percentile(ms []float64, share float64) float64 {
	if len(ms) == 0 {
		return 0
	}
	slices.Sort(ms)
	return ms[int(float64(len(ms)-1)*share)]
}

// The equivalent of runLoad in ../../support/load.ts.
func closedLoop(operation func() error, l load) (any, error) {
	each, failures := make([][]float64, l.InFlight), make([]error, l.InFlight)
	var callers sync.WaitGroup
	start := time.Now()
	var begun atomic.Int64
	hasMore := func() bool {
		return msSince(start) < l.Length.DurationMs || float64(begun.Add(1)) <= l.Length.Operations
	}
	for caller := range l.InFlight {
		callers.Go(func() {
			for failures[caller] == nil && hasMore() {
				sent := time.Now()
				failures[caller] = operation()
				each[caller] = append(each[caller], msSince(sent))
			}
		})
	}
	callers.Wait()
	seconds, ms := msSince(start)/1000, slices.Concat(each...)
	result := map[string]any{"operations": len(ms), "seconds": seconds, "p50Ms": percentile(ms, .5), "p99Ms": percentile(ms, .99)}
	return result, errors.Join(failures...)
}

// The equivalent of offer in ../../support/load.ts.
func openLoop(operation func() error, l load) any {
	var ms []float64
	var rejected, failed, waiting int
	var counting sync.Mutex
	var callers sync.WaitGroup
	call := func(sent time.Time) {
		err := operation()
		counting.Lock()
		defer counting.Unlock()
		waiting--
		if err == nil {
			ms = append(ms, msSince(sent))
		} else if errors.Is(err, errRejected) {
			rejected++
		} else {
			failed++
		}
	}
	start := time.Now()
	for due, lastMs := 0.0, 0.0; lastMs < l.DurationMs; time.Sleep(time.Millisecond) {
		sent, nowMs := time.Now(), msSince(start)
		due, lastMs = due+min(nowMs-lastMs, 50)*l.PerSecond/1000, nowMs
		counting.Lock()
		taken := min(int(due), callersMax-waiting)
		waiting, rejected, due = waiting+taken, rejected+int(due)-taken, due-float64(int(due))
		counting.Unlock()
		for range taken {
			callers.Go(func() { call(sent) })
		}
	}
	// The timeout of hashicorp/raft covers only enqueueing, so calls that are still pending after it count as failed.
	ended := make(chan struct{})
	go func() { callers.Wait(); close(ended) }()
	select {
	case <-ended:
	case <-time.After(callTimeout + time.Second):
	}
	counting.Lock()
	defer counting.Unlock()
	return map[string]any{"done": len(ms), "rejected": rejected, "failed": failed + waiting, "seconds": msSince(start) / 1000, "p99Ms": percentile(ms, .99)}
}

// The equivalent of runSchedule in ../../support/fixed-rate.ts.
func runSchedule(operation func() error, schedule []int64) (any, error) {
	calls, failures := make([]map[string]float64, len(schedule)), make([]error, len(schedule))
	var callers sync.WaitGroup
	for at, dueAtMs := range schedule {
		callers.Go(func() {
			due := time.UnixMilli(dueAtMs)
			time.Sleep(time.Until(due))
			startDelayMs := msSince(due)
			failures[at] = operation()
			calls[at] = map[string]float64{"startDelayMs": startDelayMs, "latencyMs": msSince(due)}
		})
	}
	callers.Wait()
	return calls, errors.Join(failures...)
}
