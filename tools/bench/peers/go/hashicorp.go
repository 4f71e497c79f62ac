package main

import (
	"encoding/json"
	"errors"
	"io"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

const keyBytes = 12

// hashicorp/raft with its default configuration, raft-wal as the log store, and a map as the state.
type hashicorp struct {
	raft   *raft.Raft
	lock   sync.RWMutex
	values map[string]string
	// Zero for the default.
	electionTimeout time.Duration
}

func startHashicorp(p params) (member, error) {
	h := &hashicorp{values: map[string]string{}}
	return h, h.start(p, h)
}

func (h *hashicorp) start(p params, state raft.FSM) error {
	log, logErr := wal.Open(p.Directory)
	cache, cacheErr := raft.NewLogCache(4096, log)
	snapshots, snapshotsErr := raft.NewFileSnapshotStore(p.Directory, 1, io.Discard)
	transport, transportErr := raft.NewTCPTransport(p.Addresses[p.NodeID-1], nil, 3, callTimeout, io.Discard)
	if err := errors.Join(logErr, cacheErr, snapshotsErr, transportErr); err != nil {
		return err
	}
	config := raft.DefaultConfig()
	config.LocalID, config.LogOutput = raft.ServerID(strconv.Itoa(p.NodeID)), io.Discard
	if h.electionTimeout != 0 {
		config.HeartbeatTimeout, config.ElectionTimeout, config.LeaderLeaseTimeout = h.electionTimeout, h.electionTimeout, h.electionTimeout
	}
	var all raft.Configuration
	for at, address := range p.Addresses {
		all.Servers = append(all.Servers, raft.Server{ID: raft.ServerID(strconv.Itoa(at + 1)), Address: raft.ServerAddress(address)})
	}
	err := raft.BootstrapCluster(config, cache, log, snapshots, transport, all)
	if err == nil {
		h.raft, err = raft.NewRaft(config, state, cache, log, snapshots, transport)
	}
	return err
}

func (h *hashicorp) put(key, value string, limit time.Duration) error {
	return h.raft.Apply([]byte(key+value), limit).Error()
}

// This read is not linearizable, because VerifyLeader also counts responses to heartbeats that were sent before the call.
func (h *hashicorp) get(key string) error {
	err := h.raft.VerifyLeader().Error()
	h.lock.RLock()
	defer h.lock.RUnlock()
	_ = h.values[key]
	return err
}

func (h *hashicorp) status() (bool, uint64) {
	return h.raft.State() == raft.Leader, h.raft.CurrentTerm()
}

func (h *hashicorp) Apply(entry *raft.Log) any {
	h.lock.Lock()
	defer h.lock.Unlock()
	h.values[string(entry.Data[:keyBytes])] = string(entry.Data[keyBytes:])
	return len(h.values)
}

func (h *hashicorp) Snapshot() (raft.FSMSnapshot, error) {
	bytes, err := json.Marshal(h.values)
	return snapshot(bytes), err
}

func (h *hashicorp) Restore(from io.ReadCloser) error {
	h.lock.Lock()
	defer h.lock.Unlock()
	return json.NewDecoder(from).Decode(&h.values)
}

type snapshot []byte

func (s snapshot) Persist(sink raft.SnapshotSink) error {
	_, err := sink.Write(s)
	return errors.Join(err, sink.Close())
}

func (snapshot) Release() {}
