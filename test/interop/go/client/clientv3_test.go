// Tests the cluster at ENDPOINTS with etcd's Go client. `npm run interop` runs it against etcd and zlayer-etcd.
package interop

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

const workers, rounds = 6, 20

func TestPagesShowOneRevision(t *testing.T) {
	client, ctx := connect(t), t.Context()
	for i := range 9 {
		must(client.Put(ctx, fmt.Sprint("page/", i), "x"))
	}
	first := must(client.Get(ctx, "page/", etcd.WithPrefix(), etcd.WithLimit(4)))
	equal(t, fmt.Sprint(len(first.Kvs), first.Count, first.More), "4 9 true")
	deleted := must(client.Delete(ctx, "page/", etcd.WithPrefix()))
	old := etcd.WithRev(first.Header.Revision)
	equal(t, len(must(client.Get(ctx, "page/4", etcd.WithRange("page0"), old)).Kvs), 5)

	must(client.Compact(ctx, deleted.Header.Revision))
	_, err := client.Get(ctx, "page/4", old)
	equal(t, errors.Is(err, rpctypes.ErrCompacted), true)
}

func TestLargeRevisionComesInFragments(t *testing.T) {
	client, ctx := connect(t), t.Context()
	for i := range 5 {
		must(client.Put(ctx, fmt.Sprint("large/", i), strings.Repeat("x", 1<<20)))
	}
	from := etcd.WithRev(must(client.Delete(ctx, "large/", etcd.WithPrefix())).Header.Revision)
	seen := <-client.Watch(ctx, "large/", from, etcd.WithPrefix(), etcd.WithPrevKV(), etcd.WithFragment())
	equal(t, len(seen.Events), 5)
}

func TestLockOfLostSessionGoesToTheNext(t *testing.T) {
	lost := must(concurrency.NewSession(connect(t), concurrency.WithTTL(5)))
	check(concurrency.NewMutex(lost, "lost").Lock(t.Context()))
	next := concurrency.NewMutex(session(t), "lost")
	equal(t, next.TryLock(t.Context()), concurrency.ErrLocked)
	lost.Orphan()
	check(next.Lock(t.Context()))
}

func TestLocksExcludeEachOther(t *testing.T) {
	together(func(int) {
		own, ctx := session(t), t.Context()
		for range rounds {
			mutex := concurrency.NewMutex(own, "mutex")
			check(mutex.Lock(ctx))
			must(own.Client().Put(ctx, "locked", plusOne(valueOf(t, own.Client(), "locked"))))
			check(mutex.Unlock(ctx))
		}
	})
	equal(t, valueOf(t, connect(t), "locked"), fmt.Sprint(workers*rounds))
}

func TestElectionHasOneLeader(t *testing.T) {
	together(func(worker int) {
		election, ctx := concurrency.NewElection(session(t), "election"), t.Context()
		for round := range rounds {
			name := fmt.Sprint(worker, round)
			check(election.Campaign(ctx, "somebody"))
			check(election.Proclaim(ctx, name))
			equal(t, string(must(election.Leader(ctx)).Kvs[0].Value), name)
			check(election.Resign(ctx))
		}
	})
}

func TestTransactionalMemoryLosesNothing(t *testing.T) {
	client := connect(t)
	together(func(int) {
		for range rounds {
			must(concurrency.NewSTM(client, func(memory concurrency.STM) error {
				memory.Put("counted", plusOne(memory.Get("counted")))
				return nil
			}))
		}
	})
	equal(t, valueOf(t, client, "counted"), fmt.Sprint(workers*rounds))
}

// Members are restarted until standard input closes. No write may fail, and a watch must see each write once.
func TestRestarts(t *testing.T) {
	client, ctx := connect(t), t.Context()
	watch := client.Watch(ctx, "written", etcd.WithRev(must(client.Get(ctx, "written")).Header.Revision+1))
	var isOver atomic.Bool
	var written atomic.Int64
	go func() {
		must(io.ReadAll(os.Stdin))
		isOver.Store(true)
	}()
	together(func(int) {
		for !isOver.Load() {
			must(client.Put(ctx, "written", "x"))
			written.Add(1)
		}
	})
	equal(t, must(client.Get(ctx, "written")).Kvs[0].Version, written.Load())
	for seen := int64(0); seen < written.Load(); {
		answer := <-watch
		check(answer.Err())
		for _, event := range answer.Events {
			seen++
			equal(t, event.Kv.Version, seen)
		}
	}
	t.Log(written.Load(), "writes")
}

func connect(t *testing.T) *etcd.Client {
	client := must(etcd.New(etcd.Config{Endpoints: strings.Split(os.Getenv("ENDPOINTS"), ","), Logger: zap.NewNop()}))
	t.Cleanup(func() { client.Close() })
	return client
}

func session(t *testing.T) *concurrency.Session {
	return must(concurrency.NewSession(connect(t)))
}

func valueOf(t *testing.T, client *etcd.Client, key string) string {
	if found := must(client.Get(t.Context(), key)).Kvs; len(found) > 0 {
		return string(found[0].Value)
	}
	return ""
}

func plusOne(number string) string {
	return strconv.Itoa(must(strconv.Atoi("0"+number)) + 1)
}

func together(work func(worker int)) {
	var all sync.WaitGroup
	for worker := range workers {
		all.Go(func() { work(worker) })
	}
	all.Wait()
}

func equal[T comparable](t *testing.T, actual, expected T) {
	t.Helper()
	if actual != expected {
		t.Errorf("%v instead of %v", actual, expected)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
