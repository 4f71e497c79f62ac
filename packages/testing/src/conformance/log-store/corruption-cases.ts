/** Log store cases for corrupt data: the store must fail with an error that locates the corruption, not hide it. */
import assert from 'node:assert/strict';
import type { LogIndex } from 'zlayer-consensus';
import { logId } from 'zlayer-consensus/ports';
import type { Checks } from '../conformance-suite.ts';
import { expectCode, messagesOf } from '../expect.ts';
import { sampleEntries, sampleEntry } from '../sample-entries.ts';
import type { LogStoreCorruption } from './context.ts';
import { type LogStoreContext, NO_BYTE_LIMIT, PRISTINE_STATE, readAll } from './context.ts';

/** The entries are 7001 to 7012, so that an error message is unlikely to contain one of these indexes by chance. */
const FIRST_INDEX: LogIndex = 7001;
const LAST_INDEX: LogIndex = 7012;
const MIDDLE_INDEX: LogIndex = 7007;

/** Number of different bit flips tried for each part. */
const FLIPS = 12;

/** Cases that need the `corruption` capability. */
export const corruptionChecks: Checks<LogStoreContext> = {
  'reports a bit flip in an entry with its index': (context) =>
    eachFlip(context, { part: 'entry', index: MIDDLE_INDEX }, (fresh) => expectCorruptEntry(fresh, MIDDLE_INDEX)),

  'reports a bit flip in the last entry with its index, instead of truncating it': (context) =>
    eachFlip(context, { part: 'entry', index: LAST_INDEX }, (fresh) => expectCorruptEntry(fresh, LAST_INDEX)),

  'reports a bit flip in the first entry with its index': (context) =>
    eachFlip(context, { part: 'entry', index: FIRST_INDEX }, (fresh) => expectCorruptEntry(fresh, FIRST_INDEX)),

  'reports a missing entry with its index, instead of skipping it': (context) =>
    withCorruption(context, { part: 'entry', index: MIDDLE_INDEX, type: 'remove', seed: 0 }, (fresh) =>
      expectCorruptEntry(fresh, MIDDLE_INDEX),
    ),

  'reports a bit flip in the hard state, instead of using an older or empty one': (context) =>
    eachFlip(context, { part: 'hard-state', index: 0 }, expectOpenFails),

  'reports a missing hard state, instead of using an older or empty one': (context) =>
    withCorruption(context, { part: 'hard-state', index: 0, type: 'remove', seed: 0 }, expectOpenFails),

  'reports a bit flip in the identity, instead of creating a new one': (context) =>
    eachFlip(context, { part: 'identity', index: 0 }, expectOpenFails),

  'reports a missing identity, instead of creating a new one': (context) =>
    withCorruption(context, { part: 'identity', index: 0, type: 'remove', seed: 0 }, expectOpenFails),

  'reports a bit flip in the last purged LogId': (context) =>
    eachFlip(context, { part: 'last-purged', index: 0 }, expectOpenFails),

  'reports a missing last purged LogId': (context) =>
    withCorruption(context, { part: 'last-purged', index: 0, type: 'remove', seed: 0 }, expectOpenFails),
};

async function eachFlip(
  context: LogStoreContext,
  part: Pick<LogStoreCorruption, 'part' | 'index'>,
  check: (context: LogStoreContext) => Promise<void>,
): Promise<void> {
  for (let seed = 0; seed < FLIPS; seed += 1) {
    await withCorruption(context, { ...part, type: 'flip', seed }, check);
  }
}

/** Fills and closes a store in a new fixture, corrupts it, and runs `check` on a new, unopened store. */
async function withCorruption(
  context: LogStoreContext,
  corruption: LogStoreCorruption,
  check: (context: LogStoreContext) => Promise<void>,
): Promise<void> {
  await context.withNewContext(async (fresh) => {
    await fill(fresh);
    await fresh.closeStore();
    await fresh.corrupt(corruption);
    await fresh.makeNext();
    await check(fresh);
  });
}

/**
 * Fills the store, so that a faulty store has older versions to fall back to. The hard state and the purge point are
 * each written twice. `saveIdentity` replaces the identity that `open` has created.
 */
async function fill({ store }: LogStoreContext): Promise<void> {
  await store.saveHardState({ term: 3, votedFor: 7, promiseMs: 1500, lostUpTo: null });
  await store.purge(logId(2, FIRST_INDEX - 3));
  await store.append(sampleEntries(2, FIRST_INDEX - 2, FIRST_INDEX));
  await store.purge(logId(2, FIRST_INDEX - 1));
  await store.saveIdentity({ ...PRISTINE_STATE.identity, clusterId: 'cluster-1' });
  for (let index = FIRST_INDEX; index <= LAST_INDEX; index += 1) {
    await store.append([sampleEntry(2, index, 200)]);
    if (index === MIDDLE_INDEX) {
      await store.saveHardState({ term: 4, votedFor: 7, promiseMs: 1500, lostUpTo: null });
    }
  }
}

async function expectOpenFails(context: LogStoreContext): Promise<void> {
  await expectCorruptionError(context, () => context.open(), null);
}

/** Asserts that the store reports the entry at `index` as corrupt, either in `open` or when the entry is read. */
async function expectCorruptEntry(context: LogStoreContext, index: LogIndex): Promise<void> {
  const failure = await context.open().then(
    () => null,
    (error: unknown) => error,
  );
  if (failure !== null) {
    await expectCorruptionError(context, () => Promise.reject(failure), index);
    return;
  }
  const { store, state } = context;
  assert.deepEqual({ ...state.lastLogId }, logId(2, LAST_INDEX), 'the last LogId');
  await expectCorruptionError(context, () => store.read(index, index + 1, NO_BYTE_LIMIT), index);
  // A read of many entries does not have to name the exact index.
  await expectCorruptionError(context, () => readAll(store), null);
}

async function expectCorruptionError(
  context: LogStoreContext,
  call: () => Promise<unknown>,
  index: LogIndex | null,
): Promise<void> {
  await assert.rejects(call, (error: unknown) => {
    expectCode(error, 'CORRUPTION');
    for (const needed of [context.location, index]) {
      assert.ok(
        needed === null || messagesOf(error).includes(String(needed)),
        `${messagesOf(error)}: does not mention ${needed}`,
      );
    }
    return true;
  });
}
