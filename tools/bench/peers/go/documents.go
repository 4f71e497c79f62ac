package main

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/hashicorp/raft"
)

type price struct {
	Cents    int    `json:"cents"`
	Currency string `json:"currency"`
}

type line struct {
	Sku       string   `json:"sku"`
	Quantity  int      `json:"quantity"`
	Price     price    `json:"price"`
	Tags      []string `json:"tags"`
	IsShipped bool     `json:"isShipped"`
}

type document struct {
	Lines []line `json:"lines"`
	Note  string `json:"note"`
}

type documentRequest struct {
	Key   string   `json:"key"`
	Value document `json:"value"`
}

// The same document as the one of 4 KiB in ../../support/key-value.ts.
func newDocument() document {
	lines := make([]line, 40)
	for at := range lines {
		lines[at] = line{fmt.Sprintf("item-%d", at), at + 1, price{1999 + at, "EUR"}, []string{"fragile", "express"}, false}
	}
	return document{lines, strings.Repeat("v", 567)}
}

// hashicorp/raft with documents as the state. Like the library, it encodes each request once, and decodes it on every node.
type hashicorpDocuments struct {
	hashicorp
	written   document
	documents map[string]document
}

func startHashicorpDocuments(p params) (member, error) {
	h := &hashicorpDocuments{written: newDocument(), documents: map[string]document{}}
	return h, h.start(p, h)
}

// It writes the document instead of the given value.
func (h *hashicorpDocuments) put(key, _ string, limit time.Duration) error {
	bytes, err := json.Marshal(documentRequest{key, h.written})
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

func (h *hashicorpDocuments) Apply(entry *raft.Log) any {
	var request documentRequest
	if err := json.Unmarshal(entry.Data, &request); err != nil {
		return err
	}
	h.lock.Lock()
	defer h.lock.Unlock()
	h.documents[request.Key] = request.Value
	return len(h.documents)
}

func (h *hashicorpDocuments) Snapshot() (raft.FSMSnapshot, error) {
	bytes, err := json.Marshal(h.documents)
	return snapshot(bytes), err
}

func (h *hashicorpDocuments) Restore(from io.ReadCloser) error {
	h.lock.Lock()
	defer h.lock.Unlock()
	return json.NewDecoder(from).Decode(&h.documents)
}
