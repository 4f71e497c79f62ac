import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CorruptionError } from '../../../src/base/errors.ts';
import type { LogStore } from '../../../src/base/ports/log-store.ts';
import { membershipEntry } from '../../../src/core/entry.ts';
import { type LogId, logId } from '../../../src/core/ids.ts';
import { type Membership, NO_MEMBERSHIP } from '../../../src/core/membership/membership.ts';
import { findBoundaries, loadInitialState } from '../../../src/engine/recovery/recovery.ts';
import { basicNode, entries } from '../../support/fake-node.ts';
import { START_PORTS } from '../../support/fake-ports.ts';
import { encodeText, FakeStateMachine, LIST_CODEC_ID } from '../../support/fake-state-machine.ts';
import { FakeLogStore, FakeSnapshotStore } from '../../support/fake-stores.ts';
import { override } from '../../support/override.ts';
import { openState } from '../../support/wrap-state.ts';

const OPEN = { nodeId: 1, clusterName: 'test', newInstanceId: 'i' };

interface Found {
  readonly log?: FakeLogStore;
  readonly logStore?: LogStore;
  readonly snapshots?: FakeSnapshotStore;
  readonly applied?: LogId;
}

async function load({ log = new FakeLogStore(), logStore = log, snapshots = new FakeSnapshotStore(), applied }: Found) {
  const stateMachine = new FakeStateMachine();
  stateMachine.isDurable = true;
  if (applied !== undefined) {
    stateMachine.setApplied({ lastApplied: applied, lastTimeMs: 0, membership: NO_MEMBERSHIP });
  }
  const logState = await log.open(OPEN);
  const snapshot = await snapshots.open();
  const parts = { logStore, logState, snapshotStore: snapshots, snapshot, stateMachine, ...START_PORTS };
  const initial = await loadInitialState({ ...parts, ...(await openState(stateMachine)) });
  return { initial, stateMachine, log };
}

/** Returns a closed log with one entry of each given term, starting after `purged`. */
async function logOf(terms: readonly number[], purged: LogId = logId(0, 0)): Promise<FakeLogStore> {
  const log = new FakeLogStore();
  await log.open(OPEN);
  await log.saveHardState({ term: 9, votedFor: null, promiseMs: 0, lostUpTo: null });
  if (purged.index > 0) {
    await log.purge(purged);
  }
  const all = terms.flatMap((term, offset) => {
    const index = purged.index + 1 + offset;
    return entries(term, index, index + 1);
  });
  if (all.length > 0) {
    await log.append(all);
  }
  await log.close();
  return log;
}

async function snapshotAt(id: LogId): Promise<FakeSnapshotStore> {
  const snapshots = new FakeSnapshotStore();
  await snapshots.open();
  const meta = { id: 's', lastLogId: id, lastTimeMs: 0, membership: NO_MEMBERSHIP };
  const writer = await snapshots.create(meta, LIST_CODEC_ID);
  await writer.write(encodeText('["x"]'));
  await writer.publish();
  await snapshots.close();
  return snapshots;
}

test('returns an empty initial state for empty stores', async () => {
  const { initial } = await load({});
  assert.deepEqual([initial.last, initial.applied, initial.boundaries], [logId(0, 0), logId(0, 0), []]);
});

test('rejects a state that is ahead of the log, unless a snapshot ends there, and then discards the log', async () => {
  await assert.rejects(load({ log: await logOf([1, 1, 2]), applied: logId(2, 9) }), /an older copy/);
  const snapshots = await snapshotAt(logId(2, 9));
  const { initial, log } = await load({ log: await logOf([1, 1, 2]), snapshots, applied: logId(2, 9) });
  assert.deepEqual([initial.last, initial.purged, initial.applied], [logId(2, 9), logId(2, 9), logId(2, 9)]);
  await log.append(entries(3, 10, 11));
  assert.deepEqual(
    (await log.read(1, 20, 1e6)).map((entry) => entry.logId),
    [logId(3, 10)],
  );
});

test('rejects a gap between the state and the start of the log', async () => {
  const log = await logOf([2, 2], logId(2, 5));
  await assert.rejects(load({ log, applied: logId(1, 3) }), (error) => {
    assert.ok(error instanceof CorruptionError);
    assert.match(error.message, /entries 4 to 5 were purged/);
    return true;
  });
});

test('restores a snapshot that fills the gap', async () => {
  const log = await logOf([2, 2], logId(2, 5));
  const snapshots = await snapshotAt(logId(2, 5));
  const { initial, stateMachine } = await load({ log, snapshots, applied: logId(1, 3) });
  assert.deepEqual([initial.applied, initial.snapshot, stateMachine.state], [logId(2, 5), logId(2, 5), ['x']]);
  assert.equal(snapshots.openReaders, 0);
});

test('closes the snapshot reader and fails if the restore fails', async () => {
  const snapshots = await snapshotAt(logId(2, 5));
  snapshots.gate.failNext('read');
  await assert.rejects(load({ snapshots }), /injected/);
  assert.equal(snapshots.openReaders, 0);
});

test('fails with CORRUPTION if the snapshot disappears after the store was opened', async () => {
  const snapshots = await snapshotAt(logId(2, 5));
  const stateMachine = new FakeStateMachine();
  const log = new FakeLogStore();
  const parts = {
    logStore: log,
    logState: await log.open(OPEN),
    snapshot: await snapshots.open(),
    ...(await openState(stateMachine)),
    ...START_PORTS,
  };
  const empty = new FakeSnapshotStore();
  await empty.open();
  await assert.rejects(loadInitialState({ ...parts, snapshotStore: empty }), CorruptionError);
});

test('discards a log that contradicts a snapshot whose installation was interrupted', async () => {
  const snapshots = await snapshotAt(logId(3, 3));
  const { initial, log, stateMachine } = await load({ log: await logOf([1, 1, 2, 2, 2]), snapshots });
  assert.deepEqual(stateMachine.applied().lastApplied, logId(3, 3));
  assert.deepEqual([initial.purged, initial.last, initial.applied], [logId(3, 3), logId(3, 3), logId(3, 3)]);
  await log.append(entries(3, 4, 5));
});

test('keeps the entries after a snapshot that agrees with the log', async () => {
  const snapshots = await snapshotAt(logId(2, 3));
  const { initial } = await load({ log: await logOf([1, 1, 2, 2, 2]), snapshots });
  assert.deepEqual([initial.last, initial.applied], [logId(2, 5), logId(2, 3)]);
});

test("rejects a log that is purged up to a different entry than the snapshot's last", async () => {
  const snapshots = await snapshotAt(logId(3, 5));
  await assert.rejects(load({ log: await logOf([3], logId(2, 5)), snapshots }), CorruptionError);
});

for (const [what, log, applied] of [
  ['in the log', logOf([1, 1, 2, 2]), logId(1, 3)],
  ['at the start of the log', logOf([3], logId(2, 5)), logId(1, 5)],
] as const) {
  test(`rejects a state that contradicts the log ID ${what}`, async () => {
    await assert.rejects(load({ log: await log, applied }), (error) => {
      assert.ok(error instanceof CorruptionError);
      assert.match(error.message, /do not belong to the same node/);
      return true;
    });
  });
}

for (const [what, shrink] of [
  ['ends early', (index: number) => index < 6],
  ['lacks an entry in the middle', (index: number) => index !== 5],
] as const) {
  test(`fails with CORRUPTION if the log ${what}`, async () => {
    const log = await logOf([1, 1, 1, 1, 1, 1, 1, 1]);
    const logStore = override<LogStore>(log, {
      read: async (fromIndex, toIndex, maxBytes) => {
        const all = await log.read(fromIndex, toIndex, maxBytes);
        return all.filter((entry) => shrink(entry.logId.index));
      },
    });
    await assert.rejects(load({ log, logStore }), CorruptionError);
  });
}

test('finds the memberships after the applied entry, oldest first, and the latest timestamp', async () => {
  const log = await logOf([1, 1]);
  await log.open(OPEN);
  const membership: Membership = { configs: [[1]], nodes: new Map([[1, basicNode(1)]]), retainRemoved: false };
  await log.append([membershipEntry(logId(1, 3), 50, membership), membershipEntry(logId(2, 4), 60, membership)]);
  await log.append(entries(2, 5, 6));
  await log.close();
  // Each read returns one entry, as if the entries exceeded its limit of bytes.
  const logStore = override<LogStore>(log, { read: (from, _to, maxBytes) => log.read(from, from + 1, maxBytes) });
  const { initial } = await load({ log, logStore, applied: logId(1, 2) });
  assert.deepEqual(
    initial.logMemberships.map((stored) => stored.logId),
    [logId(1, 3), logId(2, 4)],
  );
  assert.equal(initial.lastTimeMs, 60);
});

test('finds the term boundaries with few reads', async () => {
  const terms = [...Array<number>(300).fill(1), ...Array<number>(5).fill(4), 5, ...Array<number>(700).fill(9)];
  const log = await logOf(terms, logId(1, 10));
  await log.open(OPEN);
  const boundaries = await findBoundaries(log, logId(1, 10), logId(9, 10 + terms.length));
  assert.deepEqual(boundaries, [logId(1, 11), logId(4, 311), logId(5, 316), logId(9, 317)]);
  assert.ok(log.gate.count('read') < 60, `${log.gate.count('read')} reads`);
});

test('applies exactly the entries that are known to be committed, in batches', async () => {
  const log = await logOf(Array.from({ length: 1000 }, () => 1));
  await log.open(OPEN);
  await log.saveCommitted(logId(1, 900));
  await log.close();
  const { initial, stateMachine } = await load({ log, applied: logId(1, 100) });
  assert.deepEqual(initial.applied, logId(1, 900));
  assert.deepEqual(
    stateMachine.journal.map((entry) => entry.logId.index),
    Array.from({ length: 800 }, (_, offset) => 101 + offset),
  );
  assert.ok(stateMachine.batches.length > 1 && Math.max(...stateMachine.batches) <= 256);
});

for (const [what, committed] of [
  ['beyond the log', logId(1, 9)],
  ['of entries that were replaced', logId(1, 5)],
] as const) {
  test(`applies nothing for a commit position ${what}`, async () => {
    const log = await logOf([1, 1, 1, 2, 2]);
    await log.open(OPEN);
    await log.saveCommitted(committed);
    await log.close();
    const { initial, stateMachine } = await load({ log });
    assert.deepEqual([initial.applied, stateMachine.journal], [logId(0, 0), []]);
  });
}

test('fails if the state machine returns too few results during the replay', async () => {
  const log = await logOf([1, 1, 1]);
  await log.open(OPEN);
  await log.saveCommitted(logId(1, 3));
  await log.close();
  const stateMachine = new FakeStateMachine();
  stateMachine.answer = (results) => results.slice(1);
  const snapshots = new FakeSnapshotStore();
  const parts = {
    logStore: log,
    logState: await log.open(OPEN),
    snapshotStore: snapshots,
    ...(await openState(stateMachine)),
    ...START_PORTS,
  };
  await assert.rejects(
    loadInitialState({ ...parts, snapshot: await snapshots.open() }),
    /without a response to 1 of its commands/,
  );
});
