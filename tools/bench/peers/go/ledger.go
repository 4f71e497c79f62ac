package main

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// The same as in ../ledger.ts.
const (
	accountCount = 1000
	firstCents   = 1_000_000_000
	maxKeys      = 50_000
)

type transfer struct {
	From  string `json:"from"`
	To    string `json:"to"`
	Cents int    `json:"cents"`
}

type transferRequest struct {
	Key   string   `json:"key"`
	Input transfer `json:"input"`
}

// It has the input, so that a key which is used for another transfer is refused.
type outcome struct {
	Input     transfer
	Cents     int
	Rejection string
}

type ledger struct {
	Cents    map[string]int
	Outcomes map[string]outcome
	// The keys of Outcomes, the oldest first.
	Keys []string
}

// hashicorp/raft with the ledger of ../ledger.ts, in memory.
type hashicorpLedger struct {
	hashicorp
	ledger ledger
	ids    []string
	count  atomic.Int64
}

func startHashicorpLedger(p params) (member, error) {
	h := &hashicorpLedger{ledger: ledger{Cents: map[string]int{}, Outcomes: map[string]outcome{}}}
	for number := range accountCount {
		h.ids = append(h.ids, fmt.Sprintf("account-%d", number))
		h.ledger.Cents[h.ids[number]] = firstCents
	}
	return h, h.start(p, h)
}

// It makes a transfer instead of writing the given value.
func (h *hashicorpLedger) put(_, _ string, limit time.Duration) error {
	count := h.count.Add(1)
	input := transfer{h.ids[count%accountCount], h.ids[(7*count+1)%accountCount], 5}
	bytes, err := json.Marshal(transferRequest{rand.Text(), input})
	if err != nil {
		return err
	}
	applied := h.raft.Apply(bytes, limit)
	if err := applied.Error(); err != nil {
		return err
	}
	err, _ = applied.Response().(error)
	return err
}

func (h *hashicorpLedger) Apply(entry *raft.Log) any {
	var request transferRequest
	if err := json.Unmarshal(entry.Data, &request); err != nil {
		return err
	}
	h.lock.Lock()
	defer h.lock.Unlock()
	stored := h.ledger.once(request)
	if stored.Input != request.Input {
		return errors.New("the key was used for another input")
	}
	if stored.Rejection != "" {
		return errors.New(stored.Rejection)
	}
	return stored.Cents
}

func (l *ledger) once(request transferRequest) outcome {
	stored, isKnown := l.Outcomes[request.Key]
	if isKnown {
		return stored
	}
	if len(l.Keys) == maxKeys {
		delete(l.Outcomes, l.Keys[0])
		l.Keys = l.Keys[1:]
	}
	stored = l.transfer(request.Input)
	l.Outcomes[request.Key], l.Keys = stored, append(l.Keys, request.Key)
	return stored
}

func (l *ledger) transfer(input transfer) outcome {
	cents, hasPayer := l.Cents[input.From]
	if _, hasPayee := l.Cents[input.To]; !hasPayer || !hasPayee {
		return outcome{Input: input, Rejection: "NO_ACCOUNT"}
	}
	if cents < input.Cents {
		return outcome{Input: input, Rejection: "INSUFFICIENT_FUNDS"}
	}
	l.Cents[input.To] += input.Cents
	l.Cents[input.From] -= input.Cents
	return outcome{Input: input, Cents: l.Cents[input.From]}
}

func (h *hashicorpLedger) Snapshot() (raft.FSMSnapshot, error) {
	bytes, err := json.Marshal(h.ledger)
	return snapshot(bytes), err
}

func (h *hashicorpLedger) Restore(from io.ReadCloser) error {
	h.lock.Lock()
	defer h.lock.Unlock()
	h.ledger = ledger{}
	return json.NewDecoder(from).Decode(&h.ledger)
}
