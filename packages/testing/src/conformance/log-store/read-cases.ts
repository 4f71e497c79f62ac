/** Log store cases for reads, including reads that are concurrent with writes. */
import assert from 'node:assert/strict';
import type { LogIndex } from 'zlayer-consensus';
import type { Entry } from 'zlayer-consensus/ports';
import { logId } from 'zlayer-consensus/ports';
import type { Checks } from '../conformance-suite.ts';
import { expectEntries } from '../expect.ts';
import { sampleEntries, sampleEntry, sampleLog } from '../sample-entries.ts';
import { idsOf, type LogStoreContext, NO_BYTE_LIMIT, readAll } from './context.ts';

const LOG = sampleLog();

export const readChecks: Checks<LogStoreContext> = {
  'returns no entries for an empty range': async ({ store }) => {
    await store.append(LOG);
    assert.deepEqual(await store.read(4, 4, NO_BYTE_LIMIT), []);
    assert.deepEqual(await store.read(4, 4, 1), []);
    assert.deepEqual(await store.read(12, 100, NO_BYTE_LIMIT), []);
  },

  'includes the start of a range and excludes its end': async ({ store }) => {
    await store.append(LOG);
    expectEntries(await readAll(store, 6, 8), LOG.slice(5, 7));
  },

  'returns a prefix of at least one entry when a read has a byte limit': async ({ store }) => {
    await store.append(LOG);
    for (const maxBytes of [0, 1, 200, NO_BYTE_LIMIT]) {
      const page = await store.read(6, 8, maxBytes);
      assert.ok(page.length === 1 || page.length === 2, `${page.length} entries`);
      expectEntries(page, LOG.slice(5, 5 + page.length));
    }
  },

  'omits entries that are purged or not yet appended': async ({ store }) => {
    await store.append(LOG);
    await store.purge(logId(1, 1));
    assert.deepEqual(idsOf(await store.read(4, 5, NO_BYTE_LIMIT)), ['2:4']);
    assert.deepEqual(idsOf(await store.read(1, 2, NO_BYTE_LIMIT)), []);
    assert.deepEqual(idsOf(await store.read(12, 13, NO_BYTE_LIMIT)), []);
    assert.deepEqual(idsOf(await readAll(store, 0, 4)), ['2:2', '2:3']);
    assert.deepEqual(idsOf(await readAll(store, 10, 99)), ['2:10', '2:11']);
  },

  'respects the byte limit of a read after the first entry': async ({ store }) => {
    const log = sampleEntries(1, 1, 41, 1000);
    await store.append(log);
    for (const maxBytes of [1, 1000, 1100, 5000, 20_000]) {
      const page = await store.read(3, 41, maxBytes);
      const payloadBytes = page.reduce((sum, { payload }) => sum + payload.byteLength, 0);
      assert.ok(page.length === 1 || payloadBytes <= maxBytes, `${payloadBytes} bytes for a limit of ${maxBytes}`);
      expectEntries(page, log.slice(2, 2 + page.length));
      expectEntries(await readAll(store, 3, 41, maxBytes), log.slice(2));
    }
  },

  'reads any range of a long log': async ({ store }) => {
    const log = sampleEntries(1, 1, 5001, 8);
    await store.append(log);
    await store.purge(logId(1, 1234));
    for (const [fromIndex, toIndex] of [
      [1235, 1240],
      [2040, 2060],
      [4090, 4110],
      [4999, 5001],
    ] as const) {
      expectEntries(await readAll(store, fromIndex, toIndex), log.slice(fromIndex - 1, toIndex - 1));
    }
    expectEntries(await readAll(store), log.slice(1234));
  },

  'returns a complete 16 MiB entry regardless of the byte limit': async ({ store }) => {
    const log = [sampleEntry(1, 1), sampleEntry(1, 2, 16 * 1024 * 1024), sampleEntry(1, 3)];
    await store.append(log);
    expectEntries(await store.read(2, 4, 1000), log.slice(1, 2));
    expectEntries(await readAll(store, 1, 4, 1000), log);
  },

  'does not modify returned entries during later writes': async ({ store }) => {
    const log = sampleEntries(1, 1, 31, 2000);
    await store.append(log);
    const pages = [await readAll(store), await store.read(5, 9, 4500), await store.read(30, 31, NO_BYTE_LIMIT)];
    await store.purge(logId(1, 10));
    await store.truncate(21);
    for (let round = 0; round < 20; round += 1) {
      const { logId: last } = (await readAll(store)).at(-1) ?? { logId: logId(1, 20) };
      await store.append(sampleEntries(2, last.index + 1, last.index + 21, 2000));
      await readAll(store);
    }
    for (const [page, expected] of [
      [pages[0], log],
      [pages[1], log.slice(4, 4 + (pages[1]?.length ?? 0))],
      [pages[2], log.slice(29)],
    ] as const) {
      expectEntries(page ?? [], expected);
    }
  },

  'reflects every resolved write in later reads': async ({ store }) => {
    await store.append(sampleEntries(1, 1, 21));
    assert.equal((await readAll(store)).length, 20);
    await store.truncate(11);
    assert.equal((await readAll(store)).length, 10);
    await store.append(sampleEntries(2, 11, 16));
    assert.deepEqual(idsOf(await readAll(store, 10)), ['1:10', '2:11', '2:12', '2:13', '2:14', '2:15']);
    await store.purge(logId(1, 9));
    assert.deepEqual(idsOf(await readAll(store)), ['1:10', '2:11', '2:12', '2:13', '2:14', '2:15']);
  },

  'returns no gap and no mix of old and new entries during truncate and append': readDuringTruncate,
  'returns no gap during a purge': readDuringPurge,
};

/** Cases for persistent stores. */
export const reopenedReadChecks: Checks<LogStoreContext> = {
  'returns complete 16 MiB entries regardless of the byte limit, when reopened': async (context) => {
    const size = 16 * 1024 * 1024;
    const log = [sampleEntry(1, 1), ...sampleEntries(1, 2, 4, size), sampleEntry(1, 4)];
    await context.store.append(log);
    await context.reopen();
    expectEntries(await context.store.read(2, 5, 1000), log.slice(1, 2));
    expectEntries(await readAll(context.store, 1, 5, 1000), log);
    expectEntries(await readAll(context.store, 1, 5, size + 1000), log);
  },

  'respects the byte limit of a read after the first entry, when reopened': async (context) => {
    const log = [...sampleEntries(1, 1, 11, 1000), ...sampleEntries(1, 11, 14, 7000), ...sampleEntries(1, 14, 41, 300)];
    for (const [fromIndex, toIndex] of [
      [1, 10],
      [10, 11],
      [11, 41],
    ] as const) {
      await context.store.append(log.slice(fromIndex - 1, toIndex - 1));
    }
    await context.reopen();
    for (const maxBytes of [0, 1, 299, 1000, 1100, 5000, 7500, 20_000]) {
      for (let fromIndex = 1; fromIndex < 41; fromIndex += 1) {
        const page = await context.store.read(fromIndex, 41, maxBytes);
        const payloadBytes = page.reduce((sum, { payload }) => sum + payload.byteLength, 0);
        assert.ok(page.length > 0, `no entries from index ${fromIndex} with a limit of ${maxBytes}`);
        assert.ok(page.length === 1 || payloadBytes <= maxBytes, `${payloadBytes} bytes for a limit of ${maxBytes}`);
        expectEntries(page, log.slice(fromIndex - 1, fromIndex - 1 + page.length));
      }
    }
  },
};

async function readDuringTruncate({ store }: LogStoreContext): Promise<void> {
  let log = sampleEntries(1, 1, 61);
  await store.append(log);
  for (let term = 2; term <= 30; term += 1) {
    const fromIndex: LogIndex = 20 + term;
    const kept = log.slice(0, fromIndex - 1);
    const suffix = sampleEntries(term, fromIndex, 61);
    const reads = [store.read(10, 61, NO_BYTE_LIMIT)];
    const truncated = store.truncate(fromIndex);
    reads.push(store.read(10, 61, NO_BYTE_LIMIT), store.read(10, 61, NO_BYTE_LIMIT));
    const appended = store.append(suffix);
    reads.push(store.read(10, 61, NO_BYTE_LIMIT), store.read(10, 61, NO_BYTE_LIMIT));
    const possible = [log, kept, [...kept, ...suffix]].map((state) => idsOf(state.slice(9)));
    const [pages] = await Promise.all([Promise.all(reads), truncated, appended]);
    for (const page of pages) {
      expectPrefixOfAny(page, possible);
    }
    log = [...kept, ...suffix];
    expectEntries(await readAll(store), log);
  }
}

async function readDuringPurge({ store }: LogStoreContext): Promise<void> {
  const log = sampleEntries(1, 1, 301);
  await store.append(log);
  for (let purgedTo = 10; purgedTo <= 250; purgedTo += 10) {
    const reads = [store.read(1, 301, NO_BYTE_LIMIT)];
    const purged = store.purge(logId(1, purgedTo));
    reads.push(store.read(1, 301, NO_BYTE_LIMIT), store.read(1, 301, NO_BYTE_LIMIT));
    const possible = [purgedTo - 10, purgedTo].map((count) => idsOf(log.slice(count)));
    const [pages] = await Promise.all([Promise.all(reads), purged]);
    for (const page of pages) {
      expectPrefixOfAny(page, possible);
    }
    expectEntries(await readAll(store), log.slice(purgedTo));
  }
}

/** Asserts that `page` is a prefix of at least one of the `possible` logs, which are given as lists of log IDs. */
function expectPrefixOfAny(page: readonly Entry[], possible: readonly (readonly string[])[]): void {
  const ids = idsOf(page);
  const isPrefix = possible.some((state) => ids.every((id, position) => id === state[position]));
  assert.ok(isPrefix, `a read returned ${ids.join(' ')}, which matches no state of the log`);
}
