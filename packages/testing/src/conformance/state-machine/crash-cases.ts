/** State machine cases for crashes, disk errors and locking: a recovered state must match its last applied entry. */
import assert from 'node:assert/strict';
import type { LogIndex } from 'zlayer-consensus';
import type { AppliedState, Entry } from 'zlayer-consensus/ports';
import { NO_LOG_ID, NO_MEMBERSHIP } from 'zlayer-consensus/ports';
import type { Checks } from '../conformance-suite.ts';
import { CRASH_TICKS, forEachCrashPoint, isFrozenFirst, waitTicks } from '../crash-points.ts';
import { abandon, expectRejection } from '../expect.ts';
import type { FixtureFault } from '../fixture.ts';
import {
  appliedOf,
  expectApplied,
  inChunks,
  type StateMachineContext,
  type TakenSnapshot,
  takeSnapshot,
} from './context.ts';

type Context = StateMachineContext<unknown, unknown>;
type Subject = Context['subject'];

/** Batch sizes, used in rotation. */
const BATCHES: readonly number[] = [1, 7, 2, 1, 9, 4];

/** Cases that need the `crash` capability. */
export const stateCrashChecks: Checks<Context> = {
  'recovers a matching state, last applied entry and membership after a crash, and continues from there': async (
    context,
  ) => {
    const history = context.history();
    const reference = await ReferenceStates.of(context, history);
    for (const [seed, ticks] of CRASH_TICKS.entries()) {
      await context.withNewContext(async ({ subject }) => {
        let at = 0;
        for (let round = 0; round < 3; round += 1) {
          const batches = cut(history.slice(at)).slice(0, 3);
          const applies = batches.map((batch) => subject.apply(batch));
          await Promise.all(applies.slice(0, (seed + round) % 3));
          await waitTicks(ticks);
          await subject.crashAndReopen(seed + round);
          // The crash may lose any of this round's entries, but no entry that has survived the previous crash.
          at = await reference.expect(subject, at, at + countOf(batches));
        }
        await applyAll(subject, history.slice(at));
        await subject.reopen();
        await reference.expect(subject, history.length, history.length);
      });
    }
  },

  'has the old or the restored state after a crash during restore': async (context) => {
    await context.subject.apply(context.history());
    const taken = await takeSnapshot(context.subject.machine);
    for (const [seed, ticks] of CRASH_TICKS.entries()) {
      await context.withNewContext(async (fresh) => {
        const before = await fillBefore(fresh);
        abandon(restore(fresh.subject, taken));
        await waitTicks(ticks);
        await fresh.subject.crashAndReopen(seed);
        await expectOldOrRestored(fresh, before, taken);
      });
    }
  },
};

/** Cases that need the `crash-points` capability. */
export const stateCrashPointChecks: Checks<Context> = {
  'recovers a consistent state after a crash at any disk operation': async (context) => {
    const history = context.history();
    const reference = await ReferenceStates.of(context, history);
    await forEachCrashPoint((point, seed) =>
      context.withNewContext(async ({ subject }) => {
        const isFrozen = await isFrozenFirst(subject.freezeAfter(point), applyAll(subject, history));
        await subject.crashAndReopen(seed);
        const at = await reference.expect(subject, 0, history.length);
        await applyAll(subject, history.slice(at));
        await subject.reopen();
        await reference.expect(subject, history.length, history.length);
        return isFrozen;
      }),
    );
  },

  'has the old or the restored state after a crash at any disk operation of a restore': async (context) => {
    await context.subject.apply(context.history());
    const taken = await takeSnapshot(context.subject.machine);
    await forEachCrashPoint((point, seed) =>
      context.withNewContext(async (fresh) => {
        const { subject } = fresh;
        const before = await fillBefore(fresh);
        const isFrozen = await isFrozenFirst(subject.freezeAfter(point), restore(subject, taken));
        await subject.crashAndReopen(seed);
        await expectOldOrRestored(fresh, before, taken);
        await restore(subject, taken);
        await subject.reopen();
        assert.deepEqual({ ...subject.machine.applied().lastApplied }, { ...taken.meta.lastLogId });
        return isFrozen;
      }),
    );
  },

  'loses nothing in a crash at any disk operation of a reopen': async (context) => {
    const history = context.history();
    const reference = await ReferenceStates.of(context, history);
    const { subject } = context;
    await subject.apply(history);
    await subject.reopen();
    await forEachCrashPoint(async (point, seed) => {
      await subject.crash(seed);
      await subject.makeNext();
      const isFrozen = await isFrozenFirst(subject.freezeAfter(point), subject.open());
      await subject.crashAndReopen(seed);
      await reference.expect(subject, history.length, history.length);
      return isFrozen;
    });
  },
};

/** Splits entries into batches of varying size. */
function cut(entries: readonly Entry[]): readonly (readonly Entry[])[] {
  const batches: (readonly Entry[])[] = [];
  let start = 0;
  while (start < entries.length) {
    const size = BATCHES[batches.length % BATCHES.length] ?? 1;
    batches.push(entries.slice(start, start + size));
    start += size;
  }
  return batches;
}

function countOf(batches: readonly (readonly Entry[])[]): number {
  return batches.reduce((sum, { length }) => sum + length, 0);
}

async function applyAll(subject: Subject, entries: readonly Entry[]): Promise<void> {
  for (const batch of cut(entries)) {
    await subject.apply(batch);
  }
}

async function restore({ machine }: Subject, { meta, codecId, bytes }: TakenSnapshot): Promise<void> {
  await machine.restore(meta, codecId, inChunks(bytes, 4096));
}

/** Gives the state machine a durable state that differs from the snapshot to be restored. */
async function fillBefore(context: Context): Promise<readonly Entry[]> {
  const before = [context.membership(9, 1, [9]), ...context.requests(9, 2, 100)];
  await context.subject.apply(before);
  await context.subject.reopen();
  return before;
}

async function expectOldOrRestored(context: Context, before: readonly Entry[], taken: TakenSnapshot): Promise<void> {
  const { subject } = context;
  const { term } = subject.machine.applied().lastApplied;
  const isRestored = term === taken.meta.lastLogId.term;
  const entries = isRestored ? context.history() : before;
  const lastIndex: LogIndex = entries.length;
  const reference = await ReferenceStates.of(context, entries);
  await reference.expect(subject, lastIndex, lastIndex);
}

/** Cases that need the `faults` capability. */
export const stateFaultChecks: Checks<Context> = {
  'recovers a consistent state and continues after a write error': (context) => failsToApply(context, 'write'),

  'recovers a consistent state and continues after a sync error': (context) => failsToApply(context, 'sync'),

  'recovers a consistent state and continues after a disk-full error': (context) => failsToApply(context, 'full'),

  'has the old or the restored state after a disk error during restore': async (context) => {
    const history = context.history();
    await context.subject.apply(history);
    const { meta, codecId, bytes } = await takeSnapshot(context.subject.machine);
    for (const fault of ['write', 'sync', 'full'] as const) {
      await context.withNewContext(async (fresh) => {
        const { subject } = fresh;
        const before = [fresh.membership(9, 1, [9]), ...fresh.requests(9, 2, 100)];
        await subject.apply(before);
        await subject.reopen();
        subject.failNext(fault);
        const isRestored = await subject.machine.restore(meta, codecId, inChunks(bytes, 4096)).then(
          () => true,
          () => false,
        );
        subject.clearFaults();
        await subject.reopen();
        const isNew = subject.machine.applied().lastApplied.term === meta.lastLogId.term;
        assert.ok(isNew || !isRestored, 'restore succeeded, but the restored state was lost on reopen');
        const entries = isNew ? history : before;
        const reference = await ReferenceStates.of(fresh, entries);
        await reference.expect(subject, entries.length, entries.length);
      });
    }
  },
};

/** Cases that need the `lock` capability. */
export const stateLockChecks: Checks<Context> = {
  'rejects a second open of the same data, and keeps the first state machine working': async (context) => {
    const history = context.history();
    const reference = await ReferenceStates.of(context, history);
    await context.subject.apply(history.slice(0, 30));
    await expectRejection(() => context.subject.openBeside(), 'STORAGE');
    await context.subject.apply(history.slice(30));
    await context.subject.reopen();
    await reference.expect(context.subject, history.length, history.length);
  },
};

/**
 * Injects a disk error during `apply`, and checks the state after a reopen. A state machine may defer its writes, so it
 * may report the error immediately, later, on close, or never.
 */
async function failsToApply(context: Context, fault: FixtureFault): Promise<void> {
  const history = context.history();
  const reference = await ReferenceStates.of(context, history);
  const { subject } = context;
  await subject.apply(history.slice(0, 20));
  await subject.reopen();
  subject.failNext(fault);
  await subject.apply(history.slice(20, 30)).catch(() => {});
  subject.clearFaults();
  // Applies another batch. If the previous batch was rejected, its entries are missing. The state machine must then not
  // store the new batch, because its state would have skipped entries.
  await subject.apply(history.slice(30, 40)).catch(() => {});
  await subject.makeNext().catch(() => subject.makeNext());
  await subject.open();
  const at = await reference.expect(subject, 20, 40);
  await subject.apply(history.slice(at));
  await subject.reopen();
  await reference.expect(subject, history.length, history.length);
}

/** An applied position and the state at that position. */
interface ReferenceState {
  readonly applied: AppliedState;
  readonly state: unknown;
}

/** The reference state after each entry. A recovered state must equal one of them. */
class ReferenceStates {
  readonly #reference: readonly ReferenceState[];

  private constructor(reference: readonly ReferenceState[]) {
    this.#reference = reference;
  }

  /** Applies the entries, which start at index 1, one at a time to a separate state machine. */
  static async of(context: Context, entries: readonly Entry[]): Promise<ReferenceStates> {
    const twin = await context.another();
    const nothing: AppliedState = { lastApplied: NO_LOG_ID, lastTimeMs: 0, membership: NO_MEMBERSHIP };
    const reference: ReferenceState[] = [{ applied: nothing, state: await twin.readState() }];
    for (const [position, entry] of entries.entries()) {
      await twin.apply([entry]);
      reference.push({ applied: appliedOf(entries.slice(0, position + 1)), state: await twin.readState() });
    }
    return new ReferenceStates(reference);
  }

  /** Asserts that the state is the reference state at an index in `[firstIndex, lastIndex]`, and returns that index. */
  async expect(subject: Subject, firstIndex: LogIndex, lastIndex: LogIndex): Promise<LogIndex> {
    const applied = subject.machine.applied();
    const { index } = applied.lastApplied;
    const range = firstIndex === lastIndex ? `${lastIndex}` : `${firstIndex} to ${lastIndex}`;
    assert.ok(index >= firstIndex && index <= lastIndex, `the last applied index is ${index}, expected ${range}`);
    const expected = this.#reference[index];
    assert.ok(expected !== undefined, `the last applied entry ${index} does not exist`);
    expectApplied(applied, expected.applied);
    assert.deepEqual(
      await subject.readState(),
      expected.state,
      `the state does not match the last applied index ${index}`,
    );
    return index;
  }
}
