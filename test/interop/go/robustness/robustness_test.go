// Runs the traffic and the validators of etcd's robustness tests against SERVER_PROGRAM, with faults of our own.
package robustness

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"
)

// Longer than the longest election timeout.
const phase = 3 * time.Second

type fault func(*testing.T, *cluster)

func isolate(isLeader bool) fault {
	return func(t *testing.T, c *cluster) {
		c.isolated.Store(c.find(t, isLeader))
		time.Sleep(phase)
		c.isolated.Store(nil)
	}
}

func killLeader(t *testing.T, c *cluster) {
	leader := c.find(t, true)
	leader.kill()
	leader.start(t)
}

func TestRobustness(t *testing.T) {
	// On a busy machine, most calls exceed the default of 200 ms, and a call without a result proves little.
	traffic.RequestTimeout = time.Second
	loads := map[string]traffic.Traffic{"etcd": traffic.EtcdPutDeleteLease, "kubernetes": traffic.Kubernetes}
	faults := map[string]fault{"KillLeader": killLeader, "IsolateLeader": isolate(true), "IsolateFollower": isolate(false)}
	for _, load := range slices.Sorted(maps.Keys(loads)) {
		for _, name := range slices.Sorted(maps.Keys(faults)) {
			t.Run(load+"/"+name, func(t *testing.T) { check(t, loads[load], record(t, loads[load], faults[name])) })
		}
	}
}

func record(t *testing.T, load traffic.Traffic, inject fault) []report.ClientReport {
	c := startCluster(t)
	processes := &e2e.EtcdProcessCluster{}
	for _, m := range c.members {
		processes.Procs = append(processes.Procs, m)
	}
	ids, start := identity.NewIDProvider(), time.Now()
	callers, watchers := client.NewSet(ids, start), client.NewSet(ids, start)
	defer callers.Close()
	defer watchers.Close()

	lastRevision, watched := make(chan int64, 1), make(chan error, 1)
	go func() {
		watched <- client.CollectClusterWatchEvents(t.Context(), client.CollectClusterWatchEventsParam{
			Lg: zap.NewNop(), Endpoints: processes.EndpointsGRPC(), MaxRevisionChan: lastRevision, ClientSet: watchers,
		})
	}()
	injected := make(chan report.FailpointInjection, 1)
	go func() {
		defer close(injected)
		time.Sleep(phase)
		injection := report.FailpointInjection{Start: time.Since(start)}
		inject(t, c)
		injection.End = time.Since(start)
		c.find(t, true)
		time.Sleep(phase)
		injected <- injection
	}()
	// The default watches start up to 100 revisions in the past, so the early ones start at negative revisions.
	rates := traffic.KeyValueMedium
	rates.MinimalQPS = 20
	profile := traffic.Profile{KeyValue: &rates, Watch: &traffic.WatchDefault, Compaction: &traffic.CompactionDefault}
	calls := traffic.SimulateTraffic(t.Context(), t, zap.NewNop(), processes, profile, load, injected, callers)
	lastRevision <- report.OperationsMaxRevision(calls)
	require.NoError(t, <-watched)
	return slices.Concat(callers.Reports(), watchers.Reports())
}

func check(t *testing.T, load traffic.Traffic, reports []report.ClientReport) {
	negative := 0
	for _, each := range reports {
		for _, watch := range each.Watch {
			if watch.Request.Revision < 0 {
				negative++
			}
		}
	}
	stats := traffic.CalculateStats(reports, 0, time.Hour)
	t.Logf("%d calls, %d failed; %d watches from negative revisions", stats.Successes+stats.Failures, stats.Failures, negative)
	require.NotZero(t, negative)
	logger := zaptest.NewLogger(t, zaptest.Level(zap.ErrorLevel))
	config := validate.Config{ExpectRevisionUnique: load.ExpectUniqueRevision()}
	result := validate.ValidateAndReturnVisualize(logger, config, reports, appliedRequests(t, reports), 5*time.Minute)
	require.NoError(t, result.Error())
	for _, part := range []validate.Result{result.Linearization.Result, result.Watch, result.Serializable} {
		require.Equal(t, validate.Success, part.Status)
	}
}

// appliedRequests stands in for etcd's write-ahead log, which the validators replay. It derives one request from the
// events of each revision. The validators still compare every watch and every response with that one history.
func appliedRequests(t *testing.T, reports []report.ClientReport) []model.EtcdRequest {
	calls := summarize(reports)
	events := eventsByRevision(reports)
	requests, leaseOf := calls.grants, map[string]int64{}
	for revision := int64(2); revision <= report.OperationsMaxRevision(reports); revision++ {
		require.NotEmpty(t, events[revision], "no watch has delivered revision %d", revision)
		txn, lease := &model.TxnRequest{}, leaseOf[events[revision][0].Key]
		for _, event := range events[revision] {
			put := model.PutOptions{Key: event.Key, Value: event.Value}
			put.LeaseID = calls.leaseOfPut[put]
			leaseOf[event.Key] = put.LeaseID
			operation := model.EtcdOperation{Type: event.Type, Put: put, Delete: model.DeleteOptions{Key: event.Key}}
			txn.OperationsOnSuccess = append(txn.OperationsOnSuccess, operation)
		}
		if calls.revokedAt[lease] == revision && !calls.isDeletion[revision] && txn.OperationsOnSuccess[0].Type == model.DeleteOperation {
			requests = append(requests, model.EtcdRequest{Type: model.LeaseRevoke, LeaseRevoke: &model.LeaseRevokeRequest{LeaseID: lease}})
		} else {
			requests = append(requests, model.EtcdRequest{Type: model.Txn, Txn: txn})
		}
	}
	// The validators would otherwise assume that these were not applied.
	return append(requests, calls.failedCompactions...)
}

type summary struct {
	grants, failedCompactions []model.EtcdRequest
	leaseOfPut                map[model.PutOptions]int64
	// By lease, the revision in the response to its revocation.
	revokedAt map[int64]int64
	// The revisions in which a client's own delete has removed a key.
	isDeletion map[int64]bool
}

func summarize(reports []report.ClientReport) summary {
	s := summary{leaseOfPut: map[model.PutOptions]int64{}, revokedAt: map[int64]int64{}, isDeletion: map[int64]bool{}}
	for _, each := range reports {
		for _, call := range each.KeyValue {
			request, response := call.Input.(model.EtcdRequest), call.Output.(model.MaybeEtcdResponse)
			switch {
			case request.Type == model.LeaseGrant:
				s.grants = append(s.grants, request)
			case request.Type == model.LeaseRevoke && response.Error == "":
				s.revokedAt[request.LeaseRevoke.LeaseID] = response.Revision
			case request.Type == model.Compact && response.Error != "":
				s.failedCompactions = append(s.failedCompactions, request)
			case request.Type == model.Txn:
				for _, operation := range request.Txn.AllOperations() {
					s.leaseOfPut[model.PutOptions{Key: operation.Put.Key, Value: operation.Put.Value}] = operation.Put.LeaseID
				}
				deleted := func(result model.EtcdOperationResult) bool { return result.Deleted > 0 }
				if response.Txn != nil && slices.ContainsFunc(response.Txn.Results, deleted) {
					s.isDeletion[response.Revision] = true
				}
			}
		}
	}
	return s
}

// eventsByRevision keeps the longest list that any watch has delivered for each revision.
func eventsByRevision(reports []report.ClientReport) map[int64][]model.Event {
	all := map[int64][]model.Event{}
	for _, each := range reports {
		for _, watch := range each.Watch {
			own := map[int64][]model.Event{}
			for _, response := range watch.Responses {
				for _, event := range response.Events {
					own[event.Revision] = append(own[event.Revision], event.Event)
				}
			}
			for revision, events := range own {
				if len(events) > len(all[revision]) {
					all[revision] = events
				}
			}
		}
	}
	return all
}
