/**
 * Table-driven log store cases. Each performs some writes and checks the resulting log by reading it, by appending to
 * it, and after reopening it.
 */
import assert from 'node:assert/strict';
import type { LogId } from 'zlayer-consensus';
import type { Entry, LogStore } from 'zlayer-consensus/ports';
import { logId, NO_LOG_ID } from 'zlayer-consensus/ports';
import type { Checks } from '../conformance-suite.ts';
import { expectEntries } from '../expect.ts';
import { entriesOfEveryKind, sampleEntries, sampleEntry, sampleLog } from '../sample-entries.ts';
import { type LogStoreContext, readAll } from './context.ts';

/** A sequence of writes and the log that it must produce. */
interface LogShape {
  readonly write: (store: LogStore) => Promise<void>;
  readonly lastPurged: LogId;
  readonly lastLogId: LogId;
  readonly entries: readonly Entry[];
}

const LOG = sampleLog();

/** The sample log without its first `count` entries. */
function logWithout(count: number): readonly Entry[] {
  return LOG.slice(count);
}

/** Builds a case that starts from the sample log. */
function fromSampleLog(write: (store: LogStore) => Promise<void>, expected: Omit<LogShape, 'write'>): LogShape {
  return {
    write: async (store) => {
      await store.append(LOG);
      await write(store);
    },
    ...expected,
  };
}

const SHAPES: Readonly<Record<string, LogShape>> = {
  'starts with an empty log': {
    write: async () => {},
    lastPurged: NO_LOG_ID,
    lastLogId: NO_LOG_ID,
    entries: [],
  },
  'returns entries of every kind unchanged': {
    write: (store) => store.append(entriesOfEveryKind()),
    lastPurged: NO_LOG_ID,
    lastLogId: logId(1, 6),
    entries: entriesOfEveryKind(),
  },
  'ignores an empty append': {
    write: async (store) => {
      await store.append([]);
      await store.append([sampleEntry(1, 1)]);
      await store.append([]);
    },
    lastPurged: NO_LOG_ID,
    lastLogId: logId(1, 1),
    entries: [sampleEntry(1, 1)],
  },
  'reports the last entry as the last LogId': {
    write: async (store) => {
      await store.append([sampleEntry(1, 1)]);
      await store.append(sampleEntries(2, 2, 4));
    },
    lastPurged: NO_LOG_ID,
    lastLogId: logId(2, 3),
    entries: [sampleEntry(1, 1), ...sampleEntries(2, 2, 4)],
  },
  'reports the last purged LogId as the last LogId when all entries are purged': fromSampleLog(
    (store) => store.purge(logId(2, 11)),
    { lastPurged: logId(2, 11), lastLogId: logId(2, 11), entries: [] },
  ),
  'purges the first entry': fromSampleLog((store) => store.purge(logId(1, 1)), {
    lastPurged: logId(1, 1),
    lastLogId: logId(2, 11),
    entries: logWithout(1),
  }),
  'purges up to and including the given LogId': fromSampleLog((store) => store.purge(logId(2, 6)), {
    lastPurged: logId(2, 6),
    lastLogId: logId(2, 11),
    entries: logWithout(6),
  }),
  'continues from the purged LogId after a purge beyond the end': fromSampleLog((store) => store.purge(logId(2, 21)), {
    lastPurged: logId(2, 21),
    lastLogId: logId(2, 21),
    entries: [],
  }),
  'continues from the purged LogId after a purge of an empty log': {
    write: (store) => store.purge(logId(4, 30)),
    lastPurged: logId(4, 30),
    lastLogId: logId(4, 30),
    entries: [],
  },
  'never moves the purge point backwards': fromSampleLog(
    async (store) => {
      await store.purge(logId(2, 6));
      await store.purge(logId(2, 6));
      await store.purge(NO_LOG_ID);
      await store.purge(logId(2, 3));
    },
    { lastPurged: logId(2, 6), lastLogId: logId(2, 11), entries: logWithout(6) },
  ),
  'never moves the purge point backwards after a purge beyond the end': fromSampleLog(
    async (store) => {
      await store.purge(logId(2, 21));
      await store.purge(logId(2, 15));
    },
    { lastPurged: logId(2, 21), lastLogId: logId(2, 21), entries: [] },
  ),
  'removes nothing when truncating past the end': fromSampleLog((store) => store.truncate(12), {
    lastPurged: NO_LOG_ID,
    lastLogId: logId(2, 11),
    entries: LOG,
  }),
  'empties the log when truncating from the first entry': fromSampleLog((store) => store.truncate(1), {
    lastPurged: NO_LOG_ID,
    lastLogId: NO_LOG_ID,
    entries: [],
  }),
  'truncates the given index and all later entries': fromSampleLog((store) => store.truncate(6), {
    lastPurged: NO_LOG_ID,
    lastLogId: logId(2, 5),
    entries: LOG.slice(0, 5),
  }),
  'retains the last purged LogId when all remaining entries are truncated': fromSampleLog(
    async (store) => {
      await store.purge(logId(2, 6));
      await store.truncate(7);
    },
    { lastPurged: logId(2, 6), lastLogId: logId(2, 6), entries: [] },
  ),
  'removes nothing when truncating past the end of a purged log': fromSampleLog(
    async (store) => {
      await store.purge(logId(2, 21));
      await store.truncate(22);
    },
    { lastPurged: logId(2, 21), lastLogId: logId(2, 21), entries: [] },
  ),
  'replaces truncated entries with entries of a later term': fromSampleLog(
    async (store) => {
      await store.truncate(6);
      await store.append(sampleEntries(3, 6, 9));
      await store.truncate(8);
      await store.append(sampleEntries(4, 8, 10));
    },
    {
      lastPurged: NO_LOG_ID,
      lastLogId: logId(4, 9),
      entries: [...LOG.slice(0, 5), ...sampleEntries(3, 6, 8), ...sampleEntries(4, 8, 10)],
    },
  ),
  'appends after a purge': fromSampleLog(
    async (store) => {
      await store.purge(logId(1, 1));
      await store.append([sampleEntry(3, 12)]);
    },
    { lastPurged: logId(1, 1), lastLogId: logId(3, 12), entries: [...logWithout(1), sampleEntry(3, 12)] },
  ),
  'appends after a purge beyond the end': fromSampleLog(
    async (store) => {
      await store.purge(logId(5, 20));
      await store.append([sampleEntry(5, 21)]);
    },
    { lastPurged: logId(5, 20), lastLogId: logId(5, 21), entries: [sampleEntry(5, 21)] },
  ),
  'continues after the snapshot when the log was discarded for it': fromSampleLog(
    async (store) => {
      await store.truncate(1);
      await store.purge(logId(4, 8));
      await store.append(sampleEntries(4, 9, 11));
    },
    { lastPurged: logId(4, 8), lastLogId: logId(4, 10), entries: sampleEntries(4, 9, 11) },
  ),
};

/** Checks each log by reading it and appending to it. */
export const shapeChecks: Checks<LogStoreContext> = mapShapes('', async (context, shape) => {
  await shape.write(context.store);
  await expectLog(context.store, shape);
});

/** Checks each log after reopening the store. */
export const reopenedShapeChecks: Checks<LogStoreContext> = mapShapes(', when reopened', async (context, shape) => {
  await shape.write(context.store);
  const { lastPurged, lastLogId } = await context.reopen();
  assert.deepEqual({ lastPurged: { ...lastPurged }, lastLogId: { ...lastLogId } }, pointersOf(shape));
  await expectLog(context.store, shape);
});

function mapShapes(
  suffix: string,
  check: (context: LogStoreContext, shape: LogShape) => Promise<void>,
): Checks<LogStoreContext> {
  const checks = Object.entries(SHAPES).map(([name, shape]) => [
    `${name}${suffix}`,
    (context: LogStoreContext) => check(context, shape),
  ]);
  return Object.fromEntries(checks);
}

function pointersOf({ lastPurged, lastLogId }: LogShape): object {
  return { lastPurged: { ...lastPurged }, lastLogId: { ...lastLogId } };
}

async function expectLog(store: LogStore, { lastLogId, entries }: LogShape): Promise<void> {
  expectEntries(await readAll(store), entries);
  const next = sampleEntry(lastLogId.term + 1, lastLogId.index + 1);
  await store.append([next]);
  expectEntries(await readAll(store), [...entries, next]);
}
