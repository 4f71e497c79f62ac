#!/usr/bin/env bash
# Guessed:  `AddVoter` of hashicorp/raft succeeds once the new configuration holds: its majority has stored the change
#           (Raft thesis, section 4.1: a server uses the newest configuration in its log).
# Real:     the change is committed by the majority of the old configuration. Adding an unreachable address to a cluster
#           of one succeeds at once; the next write fails, the leader steps down, and the cluster has no quorum.
# Versions: github.com/hashicorp/raft v1.7.3, with the go command that is on the PATH.
# Matters:  success says nothing about the new voter. An operator's tool must contact the node before it adds it.
set -euo pipefail
folder=$(mktemp -d)
trap 'chmod -R u+w "$folder"; rm -rf "$folder"' EXIT
cd "$folder"
cat >main.go <<'GO'
package main

import (
	"fmt"
	"io"

	"github.com/hashicorp/raft"
)

type machine struct{}

func (machine) Apply(*raft.Log) any                 { return nil }
func (machine) Snapshot() (raft.FSMSnapshot, error) { return nil, fmt.Errorf("not needed") }
func (machine) Restore(reader io.ReadCloser) error  { return reader.Close() }

func main() {
	config := raft.DefaultConfig()
	config.LocalID = "one"
	config.LogOutput = io.Discard
	store := raft.NewInmemStore()
	address, transport := raft.NewInmemTransport("one")
	node, err := raft.NewRaft(config, machine{}, store, store, raft.NewInmemSnapshotStore(), transport)
	if err != nil {
		panic(err)
	}
	node.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: "one", Address: address}}})
	<-node.LeaderCh()
	fmt.Println("write:", node.Apply([]byte("a"), 0).Error())
	fmt.Println("add voter:", node.AddVoter("two", "nowhere", 0, 0).Error())
	fmt.Println("write:", node.Apply([]byte("b"), 0).Error())
	fmt.Println("remove voter:", node.RemoveServer("two", 0, 0).Error())
}
GO
go mod init finding >/dev/null 2>&1
go get github.com/hashicorp/raft@v1.7.3 >/dev/null 2>&1
seen=$(go run .)
echo "$seen"
[ "$seen" = 'write: <nil>
add voter: <nil>
write: leadership lost while committing log
remove voter: node is not the leader' ]
