package main

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	mathrand "math/rand/v2"
	"os"
	"strconv"
	"time"

	"github.com/hashicorp/raft"
)

// The same as in ../ledger.ts.
const (
	firstCents = 1_000_000_000
	maxKeys    = 50_000
)

type transfer struct {
	From      string `json:"from"`
	To        string `json:"to"`
	Cents     int    `json:"cents"`
	Reference string `json:"reference"`
}

type account struct {
	ID, Email         string
	Cents, EntryCount int
	// Entries are only appended, so a copy of the account is a snapshot of them.
	Entries []entry
}

type entry struct {
	Account        string
	Number         int
	AtMs           int64
	Cents, Balance int
	Reference      string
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
	Accounts map[string]account
	ByEmail  map[string]string
	Outcomes map[string]outcome
	// The keys of Outcomes, the oldest first.
	Keys []string
}

// hashicorp/raft with the rows of examples/ledger, in memory.
type hashicorpLedger struct {
	hashicorp
	ledger ledger
	ids    []string
}

// The program's further arguments are the number of accounts, and the number of entries that each starts with.
func startHashicorpLedger(p params) (member, error) {
	accounts, accountsErr := strconv.Atoi(os.Args[2])
	entries, entriesErr := strconv.Atoi(os.Args[3])
	if err := errors.Join(accountsErr, entriesErr); err != nil {
		return nil, err
	}
	h := &hashicorpLedger{ledger: ledger{Accounts: map[string]account{}, ByEmail: map[string]string{}, Outcomes: map[string]outcome{}}}
	// The load on the other systems must not cause an election.
	h.electionTimeout = 5 * time.Second
	for number := range accounts {
		id := fmt.Sprintf("account-%d", number)
		email := id + "@example.com"
		h.ids = append(h.ids, id)
		h.ledger.Accounts[id], h.ledger.ByEmail[email] = account{ID: id, Email: email, Cents: firstCents}, id
		for range entries {
			h.ledger.post(id, 0, "opening", 0)
		}
	}
	return h, h.start(p, h)
}

// It makes a transfer between two random accounts instead of writing the given value.
func (h *hashicorpLedger) put(_, _ string, limit time.Duration) error {
	from := mathrand.N(len(h.ids))
	to := (from + 1 + mathrand.N(len(h.ids)-1)) % len(h.ids)
	input := transfer{h.ids[from], h.ids[to], 5, "rent"}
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
	stored := h.ledger.once(request, entry.AppendedAt.UnixMilli())
	if stored.Input != request.Input {
		return errors.New("the key was used for another input")
	}
	if stored.Rejection != "" {
		return errors.New(stored.Rejection)
	}
	return stored.Cents
}

func (l *ledger) once(request transferRequest, atMs int64) outcome {
	stored, isKnown := l.Outcomes[request.Key]
	if isKnown {
		return stored
	}
	if len(l.Keys) == maxKeys {
		delete(l.Outcomes, l.Keys[0])
		l.Keys = l.Keys[1:]
	}
	stored = l.transfer(request.Input, atMs)
	l.Outcomes[request.Key], l.Keys = stored, append(l.Keys, request.Key)
	return stored
}

func (l *ledger) transfer(input transfer, atMs int64) outcome {
	payer, hasPayer := l.Accounts[input.From]
	if _, hasPayee := l.Accounts[input.To]; !hasPayer || !hasPayee {
		return outcome{Input: input, Rejection: "NO_ACCOUNT"}
	}
	if payer.Cents < input.Cents {
		return outcome{Input: input, Rejection: "INSUFFICIENT_FUNDS"}
	}
	l.post(input.To, input.Cents, input.Reference, atMs)
	return outcome{Input: input, Cents: l.post(input.From, -input.Cents, input.Reference, atMs)}
}

// It returns the new balance.
func (l *ledger) post(id string, cents int, reference string, atMs int64) int {
	a := l.Accounts[id]
	a.Cents += cents
	a.EntryCount++
	a.Entries = append(a.Entries, entry{a.ID, a.EntryCount, atMs, cents, a.Cents, reference})
	l.Accounts[id] = a
	return a.Cents
}

// Applies wait only for the copy of the maps, and not for the encoding.
func (h *hashicorpLedger) Snapshot() (raft.FSMSnapshot, error) {
	l := h.ledger
	return ledger{maps.Clone(l.Accounts), maps.Clone(l.ByEmail), maps.Clone(l.Outcomes), l.Keys}, nil
}

func (l ledger) Persist(sink raft.SnapshotSink) error {
	return errors.Join(json.NewEncoder(sink).Encode(l), sink.Close())
}

func (ledger) Release() {}

func (h *hashicorpLedger) Restore(from io.ReadCloser) error {
	h.lock.Lock()
	defer h.lock.Unlock()
	h.ledger = ledger{}
	return json.NewDecoder(from).Decode(&h.ledger)
}
