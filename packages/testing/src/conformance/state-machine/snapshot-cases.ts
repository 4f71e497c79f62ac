/** State machine cases for building, restoring and checksumming snapshots. */
import assert from 'node:assert/strict';
import type { Entry } from 'zlayer-consensus/ports';
import { MemSnapshotStore } from 'zlayer-consensus/storage/memory';
import type { Checks } from '../conformance-suite.ts';
import { expectRejection } from '../expect.ts';
import { expectSameValue } from '../same-value.ts';
import { collect } from '../snapshot-store/context.ts';
import {
  appliedOf,
  checksumOf,
  expectApplied,
  inChunks,
  metaOf,
  type StateMachineContext,
  type TakenSnapshot,
  takeSnapshot,
} from './context.ts';

type Context = StateMachineContext<unknown, unknown>;
type Subject = Context['subject'];

export const snapshotViewChecks: Checks<Context> = {
  'reports the last applied entry and the membership in a snapshot': async (context) => {
    const { subject } = context;
    const entries = [context.membership(1, 1, [1, 2]), context.request(2, 2), context.membership(3, 3, [3, 4])];
    await subject.apply(entries.slice(0, 1));
    expectApplied(await appliedOfSnapshot(subject), appliedOf(entries.slice(0, 1)));
    await subject.apply(entries.slice(1));
    expectApplied(await appliedOfSnapshot(subject), appliedOf(entries));
  },

  'leaves the state unchanged when it takes a snapshot': async (context) => {
    await context.subject.apply(context.history());
    const before = await context.subject.readState();
    await takeSnapshot(context.subject.machine);
    assert.deepEqual(await context.subject.readState(), before);
    expectApplied(context.subject.machine.applied(), appliedOf(context.history()));
  },

  'isolates a snapshot from entries applied before it is read': async (context) => {
    await context.subject.apply(context.history());
    const view = await context.subject.machine.snapshot();
    const later = context.subject.apply(context.requests(3, 61, 100));
    const bytes = await collect(view.chunks());
    await view.close();
    await later;
    await expectSnapshotOf(context, { meta: metaOf(view), codecId: view.codecId, bytes }, context.history());
    await expectStateOf(context, context.subject, [...context.history(), ...context.requests(3, 61, 100)]);
  },

  'isolates a snapshot from entries applied while it is read': async (context) => {
    const many = context.manyRequests;
    const more = 0.4 * many;
    const before = [context.membership(1, 1, [1]), ...context.requests(1, 2, many)];
    await context.subject.apply(before);
    const view = await context.subject.machine.snapshot();
    const parts: Uint8Array[] = [];
    const later: Promise<unknown>[] = [];
    for await (const chunk of view.chunks()) {
      parts.push(new Uint8Array(chunk));
      // More entries are applied only after chunks 1, 2, 4, 8 and so on. With an apply after every chunk, a faulty
      // snapshot that grows with the state would never end, and a snapshot with many chunks would take too long.
      const isPowerOfTwo = Number.isInteger(Math.log2(parts.length));
      if (!isPowerOfTwo) {
        continue;
      }
      const nextIndex = many + more * later.length;
      later.push(context.subject.apply(context.requests(2, nextIndex, nextIndex + more)));
    }
    await view.close();
    await Promise.all(later);
    const taken = { meta: metaOf(view), codecId: view.codecId, bytes: new Uint8Array(Buffer.concat(parts)) };
    await expectSnapshotOf(context, taken, before);
    await expectStateOf(context, context.subject, [
      ...before,
      ...context.requests(2, many, many + more * later.length),
    ]);
  },

  'applies batches that waited for a snapshot in call order': async (context) => {
    await context.subject.apply(context.history());
    const view = await context.subject.machine.snapshot();
    const applies = context.requests(3, 61, 71).map((request) => context.subject.apply([request]));
    await view.close();
    await Promise.all(applies);
    await context.subject.apply([context.request(3, 71)]);
    await expectStateOf(context, context.subject, [...context.history(), ...context.requests(3, 61, 72)]);
  },

  'continues applying after a snapshot is closed half-read': async (context) => {
    const many = context.manyRequests;
    const before = [context.membership(1, 1, [1]), ...context.requests(1, 2, many)];
    await context.subject.apply(before);
    const view = await context.subject.machine.snapshot();
    const chunks = view.chunks()[Symbol.asyncIterator]();
    await chunks.next();
    await view.close();
    await view.close();
    await context.subject.apply([context.request(1, many)]);
    await chunks.return?.();
    await expectStateOf(context, context.subject, [...before, context.request(1, many)]);
  },
};

export const restoreChecks: Checks<Context> = {
  'builds a snapshot that can be stored, transferred and restored by another state machine': async (context) => {
    const entries = [
      context.blank(1, 1),
      context.request(1, 2),
      context.membership(1, 3, [1, 2, 3]),
      context.request(3, 4),
    ];
    await context.subject.apply(entries);
    const [leaderStore, followerStore] = [new MemSnapshotStore(), new MemSnapshotStore()];
    assert.equal(await leaderStore.open(), null);
    assert.equal(await followerStore.open(), null);
    const view = await context.subject.machine.snapshot();
    await store(leaderStore, metaOf(view), view.codecId, view.chunks());
    await view.close();
    const built = await leaderStore.latest();
    assert.ok(built !== null, 'the built snapshot is not the latest one');
    assert.deepEqual(built.snapshot.meta, metaOf(view));
    const { meta, codecId } = built.snapshot;
    await store(followerStore, meta, codecId, built.chunks(0));
    const received = await followerStore.latest();
    assert.ok(received !== null, 'the received snapshot is not the latest one');
    assert.deepEqual(received.snapshot, built.snapshot);
    const follower = await context.another();
    await follower.machine.restore(meta, codecId, received.chunks(0));
    await expectStateOf(context, follower, entries);
  },

  'restores an empty snapshot as the initial state': async (context) => {
    const taken = await takeSnapshot(context.subject.machine);
    const empty = await context.subject.readState();
    const other = await context.anotherWith(context.history());
    await restore(other, taken);
    assert.deepEqual(await other.readState(), empty);
    expectApplied(other.machine.applied(), context.subject.machine.applied());
  },

  'restores a snapshot regardless of chunk size': async (context) => {
    await context.subject.apply(context.history());
    const taken = await takeSnapshot(context.subject.machine);
    for (const chunkBytes of [1, 3, 1000, taken.bytes.byteLength]) {
      const other = await context.another();
      await restore(other, taken, chunkBytes);
      await expectStateOf(context, other, context.history());
    }
  },

  'replaces both an older and a newer state on restore': async (context) => {
    await context.subject.apply(context.history());
    const taken = await takeSnapshot(context.subject.machine);
    for (const count of [1, 200]) {
      const other = await context.anotherWith([context.membership(9, 1, [9]), ...context.requests(9, 2, 1 + count)]);
      await restore(other, taken);
      await expectStateOf(context, other, context.history());
    }
  },

  'behaves like the original after a restore': async (context) => {
    await context.subject.apply(context.history());
    const other = await context.another();
    await restore(other, await takeSnapshot(context.subject.machine));
    const later = [...context.requests(3, 61, 80), context.membership(3, 80, [2]), ...context.requests(3, 81, 90)];
    expectSameValue(await other.apply(later), await context.subject.apply(later), 'responses');
    await expectStateOf(context, other, [...context.history(), ...later]);
    expectSameValue(await other.readState(), await context.subject.readState(), 'state');
  },

  'builds a snapshot equivalent to the original after a restore': async (context) => {
    await context.subject.apply(context.history());
    const other = await context.another();
    await restore(other, await takeSnapshot(context.subject.machine));
    await expectSnapshotOf(context, await takeSnapshot(other.machine), context.history());
  },

  'verifies a valid snapshot and rejects a truncated one without changing its state, if verify is implemented': async (
    context,
  ) => {
    const machine = context.subject.machine.replicated;
    await context.subject.apply(context.history());
    const { meta, codecId, bytes } = await takeSnapshot(machine);
    assert.ok(machine.snapshotFormats?.includes(codecId) ?? true, `'${codecId}' is missing from snapshotFormat.ids`);
    await context.subject.apply([context.request(3, 61)]);
    await machine.verify?.(meta, codecId, inChunks(bytes, 500));
    if (machine.verify !== undefined) {
      for (const prefixBytes of [0, 1, bytes.byteLength / 2, bytes.byteLength - 1]) {
        const truncated = bytes.subarray(0, prefixBytes);
        await assert.rejects(async () => machine.verify?.(meta, codecId, inChunks(truncated, 500)));
      }
    }
    await expectStateOf(context, context.subject, [...context.history(), context.request(3, 61)]);
  },

  'leaves the state unchanged when the restore stream fails': (context) =>
    failsToRestore(context, async (other, { meta, codecId, bytes }) => {
      for (const prefixBytes of [0, 1, Math.floor(bytes.byteLength / 2), bytes.byteLength]) {
        await assert.rejects(() => other.machine.restore(meta, codecId, breakAfter(bytes.subarray(0, prefixBytes))));
      }
    }),

  'leaves the state unchanged when the restore stream ends early': (context) =>
    failsToRestore(context, async (other, { meta, codecId, bytes }) => {
      for (const prefixBytes of [0, 1, Math.floor(bytes.byteLength / 2), bytes.byteLength - 1]) {
        await assert.rejects(() => other.machine.restore(meta, codecId, inChunks(bytes.subarray(0, prefixBytes), 500)));
      }
    }),

  'rejects a snapshot in an unknown format without changing its state': (context) =>
    failsToRestore(context, async (other, { meta, bytes }) => {
      await expectRejection(() => other.machine.restore(meta, 'unknown/1', inChunks(bytes, 500)), 'SNAPSHOT');
    }),
};

/** Cases for durable state machines. */
export const reopenedRestoreChecks: Checks<Context> = {
  'retains a restored state when reopened': async (context) => {
    await context.subject.apply(context.history());
    const other = await context.anotherWith([context.membership(9, 1, [9]), ...context.requests(9, 2, 200)]);
    await restore(other, await takeSnapshot(context.subject.machine));
    expectApplied(await other.reopen(), appliedOf(context.history()));
    await expectStateOf(context, other, context.history());
  },
};

async function appliedOfSnapshot(subject: Subject): Promise<ReturnType<typeof appliedOf>> {
  const view = await subject.machine.snapshot();
  await view.close();
  return view.applied;
}

async function restore(subject: Subject, { meta, codecId, bytes }: TakenSnapshot, chunkBytes = 4096): Promise<void> {
  await subject.machine.restore(meta, codecId, inChunks(bytes, chunkBytes));
}

/** Asserts that the state machine equals one that has applied `entries`. */
async function expectStateOf(context: Context, subject: Subject, entries: readonly Entry[]): Promise<void> {
  const twin = await context.anotherWith(entries);
  expectSameValue(await subject.readState(), await twin.readState(), 'state');
  expectApplied(subject.machine.applied(), appliedOf(entries));
}

async function expectSnapshotOf(context: Context, taken: TakenSnapshot, entries: readonly Entry[]): Promise<void> {
  const other = await context.another();
  await restore(other, taken);
  await expectStateOf(context, other, entries);
}

/** Asserts that failed restores leave the state unchanged, and that a complete snapshot can still be restored. */
async function failsToRestore(
  context: Context,
  fail: (other: Subject, taken: TakenSnapshot) => Promise<void>,
): Promise<void> {
  await context.subject.apply(context.history());
  const taken = await takeSnapshot(context.subject.machine);
  const before = [context.membership(9, 1, [9]), ...context.requests(9, 2, 20)];
  const other = await context.anotherWith(before);
  await fail(other, taken);
  await expectStateOf(context, other, before);
  await other.apply([context.request(9, 20)]);
  await expectStateOf(context, other, [...before, context.request(9, 20)]);
  await restore(other, taken);
  await expectStateOf(context, other, context.history());
}

async function* breakAfter(bytes: Uint8Array): AsyncGenerator<Uint8Array, void> {
  yield* inChunks(bytes, 500);
  throw new Error('the stream failed');
}

async function store(
  target: MemSnapshotStore,
  meta: TakenSnapshot['meta'],
  codecId: string,
  chunks: AsyncIterable<Uint8Array>,
): Promise<void> {
  const writer = await target.create(meta, codecId);
  for await (const chunk of chunks) {
    await writer.write(chunk);
  }
  await writer.publish();
  await writer.close({ keep: false });
}

/** Cases for the checksums with which nodes compare their states. A state machine without checksums passes them. */
export const stateChecksumChecks: Checks<StateMachineContext<unknown, unknown>> = {
  'computes the same checksum for equal states, however they were reached': async (context) => {
    const { subject } = context;
    await subject.apply(context.history());
    const one = await checksumOf(subject.machine);
    const slow = await context.anotherWith([]);
    for (const entry of context.history()) {
      await slow.apply([entry]);
    }
    assert.equal(await checksumOf(slow.machine), one, 'the checksum depends on how entries are batched');

    const { meta, codecId, bytes } = await takeSnapshot(subject.machine);
    const restored = await context.another();
    await restored.machine.restore(meta, codecId, inOneChunk(bytes));
    assert.equal(await checksumOf(restored.machine), one, 'the checksum changes when the state is restored');
    for (const each of [subject, slow, restored]) {
      await each.apply(context.requests(3, 61, 100));
    }
    const later = await checksumOf(subject.machine);
    assert.equal(await checksumOf(slow.machine), later);
    assert.equal(await checksumOf(restored.machine), later, 'the checksum diverges after a restore');
  },

  'computes the checksum of the state at the call, although entries are applied meanwhile': async (context) => {
    const { subject } = context;
    await subject.apply(context.history());
    if (subject.machine.replicated.checksum === undefined) {
      return;
    }
    const before = await checksumOf(subject.machine);
    const [during] = await Promise.all([checksumOf(subject.machine), subject.apply(context.requests(3, 61, 100))]);
    assert.equal(during, before);
  },

  'computes different checksums for states that differ in one request': async (context) => {
    await context.subject.apply(context.requests(1, 1, 20));
    const other = await context.anotherWith(context.requests(1, 1, 19));
    // Give both state machines the same last applied index, so that only the content differs.
    await other.apply([context.blank(1, 19)]);
    const [one, two] = [await checksumOf(context.subject.machine), await checksumOf(other.machine)];
    assert.ok(one === null || one !== two, `both states have the checksum ${one}`);
  },
};

async function* inOneChunk(bytes: Uint8Array): AsyncGenerator<Uint8Array, void> {
  yield bytes;
}
