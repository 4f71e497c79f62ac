/** The initial state that a start derives from the log, the snapshot and the state machine. */

import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { fc } from '../../../../../test/support/fast-check.ts';
import { MemLogStore, MemSnapshotStore, MemStateMachine } from '../../../src/adapters/storage/memory/index.ts';
import { type Entry, membershipEntry } from '../../../src/core/entry.ts';
import type { HardState } from '../../../src/core/hard-state.ts';
import { type LogId, logId, NO_LOG_ID, type NodeId, type Term } from '../../../src/core/ids.ts';
import type { CoreState, InitialState } from '../../../src/core/state.ts';
import { msgpackCodec } from '../../../src/data/msgpack-codec.ts';
import { findBoundaries, loadInitialState } from '../../../src/engine/recovery/recovery.ts';
import { at, boundariesOf, coreOptions, entriesOf, entryOf, membershipOf } from '../../support/core-kit.ts';
import { Driven } from '../../support/driven.ts';
import { START_PORTS } from '../../support/fake-ports.ts';
import { OpenCore } from '../../support/open-core.ts';

const OPEN = { nodeId: 1, clusterName: 'test', newInstanceId: 'i' };
const codec = msgpackCodec<unknown, unknown>();

interface Stored {
  readonly applied?: readonly Entry[];
  readonly log?: readonly Entry[];
  readonly purged?: LogId;
  readonly committed?: LogId;
  readonly hardState?: HardState;
  /** The entries that the stored snapshot covers. */
  readonly snapshotOf?: readonly Entry[];
}

function membersAt(term: Term, index: number, voters: readonly NodeId[]): Entry {
  return membershipEntry(logId(term, index), 0, membershipOf(voters));
}

/** An entry that the state machine has applied. Its content does not matter here. */
const blankAt = (term: Term, index: number): Entry => ({ ...entryOf(term, index), kind: 'blank' });

async function makeStateMachine(applied: readonly Entry[]): Promise<Driven<unknown, unknown>> {
  const stateMachine = new Driven(
    new MemStateMachine<Map<string, string>, unknown, unknown>({
      initialState: () => new Map(),
      apply: () => null,
    }),
  );
  await stateMachine.open();
  await stateMachine.apply(applied);
  return stateMachine;
}

async function makeSnapshotStore(snapshotOf: readonly Entry[]): Promise<MemSnapshotStore> {
  const store = new MemSnapshotStore();
  await store.open();
  if (snapshotOf.length > 0) {
    const view = await (await makeStateMachine(snapshotOf)).snapshot();
    const { lastApplied, lastTimeMs, membership } = view.applied;
    const writer = await store.create({ id: 's', lastLogId: lastApplied, lastTimeMs, membership }, view.codecId);
    for await (const chunk of view.chunks()) {
      await writer.write(chunk);
    }
    await writer.publish();
    await view.close();
  }
  await store.close();
  return store;
}

interface Loaded {
  readonly initial: InitialState;
  /** The state of a core that is created from `initial`. */
  readonly state: CoreState;
  readonly logStore: MemLogStore;
  readonly stateMachine: Driven<unknown, unknown>;
}

async function load(stored: Stored): Promise<Loaded> {
  const logStore = new MemLogStore();
  await logStore.open(OPEN);
  if (stored.hardState !== undefined) {
    await logStore.saveHardState(stored.hardState);
  }
  if (stored.purged !== undefined) {
    await logStore.purge(stored.purged);
  }
  await logStore.append(stored.log ?? []);
  await logStore.saveCommitted(stored.committed ?? NO_LOG_ID);
  await logStore.close();
  const snapshotStore = await makeSnapshotStore(stored.snapshotOf ?? []);
  const stateMachine = await makeStateMachine(stored.applied ?? []);
  const initial = await loadInitialState({
    logStore,
    logState: await logStore.open(OPEN),
    snapshotStore,
    snapshot: await snapshotStore.open(),
    stateMachine: stateMachine.replicated,
    codec,
    ...START_PORTS,
  });
  const { state } = new OpenCore(coreOptions(), initial, at(0));
  return { initial, state, logStore, stateMachine };
}

function votersOf({ membership }: CoreState): { committed: unknown; effective: unknown } {
  return {
    committed: membership.committed.membership.configs[0] ?? null,
    effective: membership.effective.membership.configs[0] ?? null,
  };
}

const APPLIED = [blankAt(1, 1), membersAt(1, 2, [3, 4, 5])];

describe('memberships', () => {
  test('finds no membership in empty stores', async () => {
    const { initial, state, logStore } = await load({});
    assert.deepEqual(initial.logMemberships, []);
    assert.deepEqual(votersOf(state), { committed: null, effective: null });
    assert.deepEqual(await logStore.read(1, 2, 100), []);
  });

  test('finds the memberships after the applied entry, oldest first', async () => {
    const find = async (stored: Stored): Promise<unknown> => {
      const { initial } = await load({
        hardState: { term: 1, votedFor: null, promiseMs: 0, lostUpTo: null },
        ...stored,
      });
      return initial.logMemberships.map(({ membership }) => membership.configs[0]);
    };
    assert.deepEqual(await find({ applied: APPLIED }), []);
    const first = membersAt(1, 1, [1, 2, 3]);
    assert.deepEqual(await find({ log: [first] }), [[1, 2, 3]]);
    // The state machine is ahead of the log, so the entries that it has applied are not read.
    assert.deepEqual(await find({ log: [first], applied: APPLIED }), []);
    const third = [first, entryOf(1, 2), membersAt(1, 3, [7, 8, 9]), entryOf(1, 4)];
    assert.deepEqual(await find({ log: third }), [
      [1, 2, 3],
      [7, 8, 9],
    ]);
    assert.deepEqual(await find({ log: third, applied: APPLIED }), [[7, 8, 9]]);
    const fifth = [...third, membersAt(1, 5, [10, 11])];
    assert.deepEqual(await find({ log: fifth, applied: APPLIED }), [
      [7, 8, 9],
      [10, 11],
    ]);
  });

  test('treats a membership that is only in the log as effective, but not committed', async () => {
    const { state } = await load({
      hardState: { term: 1, votedFor: null, promiseMs: 0, lostUpTo: null },
      log: [membersAt(1, 1, [1, 2, 3])],
    });
    assert.deepEqual(votersOf(state), { committed: null, effective: [1, 2, 3] });
  });

  test('treats a membership that is only in the state machine as committed and effective', async () => {
    const { state } = await load({
      hardState: { term: 1, votedFor: null, promiseMs: 0, lostUpTo: null },
      applied: APPLIED,
    });
    assert.deepEqual(votersOf(state), { committed: [3, 4, 5], effective: [3, 4, 5] });
  });

  test("treats the log's newer membership as effective, and the state machine's as committed", async () => {
    const log = [membersAt(1, 1, [1, 2, 3]), entryOf(1, 2), membersAt(1, 3, [7, 8, 9])];
    const { state } = await load({
      hardState: { term: 1, votedFor: null, promiseMs: 0, lostUpTo: null },
      log,
      applied: APPLIED,
    });
    assert.deepEqual(votersOf(state), { committed: [3, 4, 5], effective: [7, 8, 9] });
  });
});

describe('positions', () => {
  test('returns the state of a new node for empty stores', async () => {
    const { initial } = await load({});
    assert.deepEqual(initial.hardState, { term: 0, votedFor: null, promiseMs: 0, lostUpTo: null });
    for (const position of [initial.last, initial.purged, initial.committed, initial.applied, initial.snapshot]) {
      assert.deepEqual(position, NO_LOG_ID);
    }
  });

  test('returns the stored vote, log bounds and applied entry', async () => {
    const log = [entryOf(1, 1), entryOf(1, 2), entryOf(3, 3)];
    const applied = [blankAt(1, 1), blankAt(1, 2)];
    const { initial, state } = await load({
      hardState: { term: 3, votedFor: 1, promiseMs: 0, lostUpTo: null },
      log,
      applied,
    });
    assert.deepEqual(initial.hardState, { term: 3, votedFor: 1, promiseMs: 0, lostUpTo: null });
    assert.deepEqual([initial.last, initial.applied], [logId(3, 3), logId(1, 2)]);
    assert.equal(state.commitIndex, 2, 'what is applied was committed');
  });
});

test('finds the same term boundaries by binary search as by a full scan', async () => {
  const runs = fc.array(fc.tuple(fc.integer({ min: 1, max: 3 }), fc.integer({ min: 1, max: 20 })), { maxLength: 8 });
  await fc.assert(
    fc.property(runs, fc.integer({ min: 0, max: 5 }), async (steps, purgedIndex) => {
      let term = 1;
      const terms = steps.flatMap(([rise, length]) => {
        term += rise;
        return new Array<Term>(length).fill(term);
      });
      const purged = purgedIndex === 0 ? NO_LOG_ID : logId(1, purgedIndex);
      const logStore = new MemLogStore();
      await logStore.open(OPEN);
      await logStore.purge(purged);
      await logStore.append(entriesOf(terms, purgedIndex + 1));
      const last = logId(terms.at(-1) ?? purged.term, purgedIndex + terms.length);
      assert.deepEqual(await findBoundaries(logStore, purged, last), boundariesOf(terms, purged));
    }),
  );
});
