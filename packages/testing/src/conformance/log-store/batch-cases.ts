/** Log store cases for entries that occupy several indexes. */
import assert from 'node:assert/strict';
import type { LogIndex, Term } from 'zlayer-consensus';
import type { Entry } from 'zlayer-consensus/ports';
import { logId, normalEntry } from 'zlayer-consensus/ports';
import type { Checks } from '../conformance-suite.ts';
import { expectEntries, sampleBytes } from '../expect.ts';
import { type LogStoreContext, NO_BYTE_LIMIT, readAll } from './context.ts';

function batch(term: Term, index: LogIndex, count: number): Entry {
  return normalEntry(logId(term, index), 1_700_000_000_000, sampleBytes(100, term + index), count);
}

/** Three entries, which occupy the indexes 1 to 3, 4, and 5 to 9. */
const LOG: readonly Entry[] = [batch(1, 1, 3), batch(1, 4, 1), batch(2, 5, 5)];

export const batchChecks: Checks<LogStoreContext> = {
  'returns the whole entries that overlap a range': async ({ store }) => {
    await store.append(LOG);
    expectEntries(await readAll(store, 3, 6), LOG);
    expectEntries(await store.read(7, 8, 1), LOG.slice(2));
    expectEntries(await store.read(7, 7, NO_BYTE_LIMIT), []);
    expectEntries(await store.read(10, 11, NO_BYTE_LIMIT), []);
  },

  'retains an entry that is purged only in part': async ({ store }) => {
    await store.append(LOG);
    await store.purge(logId(2, 6));
    expectEntries(await readAll(store), LOG.slice(2));
    expectEntries(await store.read(5, 7, NO_BYTE_LIMIT), []);
    await store.purge(logId(2, 9));
    expectEntries(await readAll(store), []);
  },

  'rejects an entry that overlaps the last entry': async ({ store }) => {
    await store.append(LOG);
    await assert.rejects(store.append([batch(2, 6, 10)]));
  },
};

/** Cases for persistent stores. */
export const reopenedBatchChecks: Checks<LogStoreContext> = {
  'reports the last index of the last entry, after a batch was replaced by a larger one': async (context) => {
    const largest = batch(3, 5, 65_536);
    await context.store.append(LOG);
    await context.store.truncate(5);
    await context.store.append([largest]);
    assert.deepEqual({ ...(await context.reopen()).lastLogId }, logId(3, 65_540));
    expectEntries(await readAll(context.store), [...LOG.slice(0, 2), largest]);
  },

  'continues an empty log with the entry within which it was purged': async (context) => {
    await context.store.purge(logId(2, 6));
    await context.store.append([...LOG.slice(2), batch(2, 10, 2)]);
    const { lastPurged, lastLogId, sizes } = await context.reopen();
    assert.deepEqual([{ ...lastPurged }, { ...lastLogId }], [logId(2, 6), logId(2, 11)]);
    if (sizes !== undefined) {
      const message = 'the sizes must cover the log in order';
      let coveredIndex = lastPurged.index;
      for (const { lastIndex, sizeBytes } of sizes) {
        assert.ok(lastIndex > coveredIndex, message);
        assert.ok(Number.isSafeInteger(sizeBytes) && sizeBytes >= 0, message);
        coveredIndex = lastIndex;
      }
      assert.ok(coveredIndex === lastLogId.index, message);
    }
    expectEntries(await readAll(context.store), [...LOG.slice(2), batch(2, 10, 2)]);
  },
};
