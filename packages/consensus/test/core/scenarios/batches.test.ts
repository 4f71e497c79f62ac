/** Entries that occupy several indexes are appended, sent, acknowledged and truncated whole. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type Entry, MAX_ENTRY_COUNT, normalEntry } from '../../../src/core/entry.ts';
import { type LogId, type LogIndex, logId, type Term } from '../../../src/core/ids.ts';
import { appendRequest, bytesOf, effectsOf, heldMessages, onlyEffect, proposal } from '../../support/core-kit.ts';
import { appendsTo, SoloCore } from '../../support/solo-core.ts';

const VOTERS = [1, 2, 3];

function batch(term: Term, index: LogIndex, count: number): Entry {
  return normalEntry(logId(term, index), 0, bytesOf('x'), count);
}

/** Sends an append of term 9, and returns the written entries and the acknowledged index. */
function append(node: SoloCore, prevLogId: LogId, entries: readonly Entry[]): object {
  const effects = node.receive(2, appendRequest(9, { prevLogId, entries }));
  const [write] = effectsOf(effects, 'persist');
  const response = heldMessages(effects)[0]?.message;
  return {
    truncateFrom: write?.truncateFrom ?? null,
    entries: write?.entries ?? [],
    matchIndex: response?.type === 'append-response' && response.success ? response.matchIndex : null,
  };
}

/** A follower with entry 1:1, and a batch of term 2 at the indexes 2 to 6. */
function follower(): SoloCore {
  const node = new SoloCore({ voters: VOTERS, logTerms: [1] });
  append(node, logId(1, 1), [batch(2, 2, 5)]);
  return node;
}

const UNCHANGED = { truncateFrom: null, entries: [], matchIndex: null };

describe('a leader', () => {
  test('gives each request of a batch its own index', () => {
    const node = new SoloCore({ voters: VOTERS });
    node.becomeSettledLeader();
    const results = effectsOf(node.step(proposal('a', 5), proposal('b', 2)), 'proposed');
    assert.deepEqual(
      results.map(({ firstLogId }) => firstLogId.index),
      [2, 7],
    );
    assert.equal(onlyEffect(node.step(proposal('c')), 'proposed').firstLogId.index, 9);
  });

  test('ends each append with a whole batch, and sends a batch above the limit alone', () => {
    const node = new SoloCore({ voters: [1, 2] }, { maxPayloadEntries: 6 });
    node.becomeSettledLeader();
    const effects = node.step(proposal('a', 2), proposal('b', 3), proposal('c', 2), proposal('d', 10));
    assert.deepEqual(appendsTo(effects, 2), [
      { prev: 1, toIndex: 7 },
      { prev: 6, toIndex: 9 },
      { prev: 8, toIndex: 19 },
    ]);
  });

  test('commits only the whole batches up to an acknowledgement that lies within one', () => {
    const node = new SoloCore({ voters: VOTERS });
    node.becomeSettledLeader();
    node.step(proposal('a', 2), proposal('b', 5));
    node.flushDisk();
    const commitIndexes = [2, 5, 7, 8].map((index) => {
      node.acknowledge(2, index);
      return node.core.state.commitIndex;
    });
    assert.deepEqual(commitIndexes, [1, 3, 3, 8]);
  });

  test('fails on a count that no record can hold', () => {
    for (const count of [0, 1.5, MAX_ENTRY_COUNT + 1]) {
      assert.throws(() => new SoloCore({ voters: VOTERS }).step(proposal('a', count)), RangeError);
    }
  });
});

describe('a follower', () => {
  test('replaces a conflicting batch whole, and acknowledges the last index of the new one', () => {
    const entries = [batch(3, 2, 3)];
    assert.deepEqual(append(follower(), logId(1, 1), entries), { truncateFrom: 2, entries, matchIndex: 4 });
  });

  test('does not commit a part of a batch', () => {
    const node = follower();
    node.receive(2, appendRequest(9, { prevLogId: logId(2, 6), commitIndex: 4 }));
    assert.equal(node.core.state.commitIndex, 1);
  });

  test('keeps a batch within which a probe fails', () => {
    assert.deepEqual(append(follower(), logId(3, 4), []), UNCHANGED);
  });

  test('skips a batch that it has, if the append begins within it', () => {
    const next = batch(3, 7, 2);
    const written = append(follower(), logId(2, 4), [batch(2, 2, 5), next]);
    assert.deepEqual(written, { truncateFrom: null, entries: [next], matchIndex: 8 });
  });

  test('whose empty log ends within a batch stores all of that batch', () => {
    const node = new SoloCore({ voters: VOTERS, purged: logId(2, 4), committed: 4 });
    const entries = [batch(2, 2, 5)];
    assert.deepEqual(append(node, logId(1, 1), entries), { truncateFrom: null, entries, matchIndex: 6 });
    const next = [batch(2, 7, 1)];
    assert.deepEqual(append(node, logId(2, 6), next), { truncateFrom: null, entries: next, matchIndex: 7 });
  });

  test('ignores an append that would split or extend one of its batches', () => {
    assert.deepEqual(append(follower(), logId(2, 4), [batch(3, 5, 1)]), UNCHANGED);
    assert.deepEqual(append(follower(), logId(1, 1), [batch(2, 2, 6)]), UNCHANGED);
  });
});
