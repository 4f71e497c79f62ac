/** A file log with two segments and every kind of frame. */

import { FileLogStore } from '../../packages/consensus/src/adapters/storage/index.ts';
import { blankEntry, membershipEntry, normalEntry } from '../../packages/consensus/src/core/entry.ts';
import { logId } from '../../packages/consensus/src/core/ids.ts';
import { sampleBytes } from '../../packages/testing/src/conformance/expect.ts';
import { jointMembership, uniformMembership } from '../../packages/testing/src/conformance/sample-entries.ts';
import { describeValue } from './describe-value.ts';
import type { GoldenStore } from './golden-store.ts';

const OPTIONS = { nodeId: 7, clusterName: 'golden', newInstanceId: 'instance-7' } as const;
const TIME_MS = 1_700_000_000_000;
const ALL = Number.MAX_SAFE_INTEGER;

function openStore(directory: string): FileLogStore {
  return new FileLogStore({ directory, segmentBytes: 8192 });
}

export const goldenLogFiles: GoldenStore = {
  name: 'log-files',

  async make(directory) {
    const store = openStore(directory);
    const { identity } = await store.open(OPTIONS);
    await store.saveIdentity({ ...identity, clusterId: 'instance-1/golden' });
    await store.saveHardState({ term: 3, votedFor: null, promiseMs: 1500, lostUpTo: null });
    await store.append([
      membershipEntry(logId(1, 1), TIME_MS, uniformMembership([1, 2, 7])),
      blankEntry(logId(1, 2), 2),
    ]);
    await store.append([3, 4, 5].map((index) => normalEntry(logId(2, index), TIME_MS + index, sampleBytes(20, index))));
    await store.append([membershipEntry(logId(2, 6), TIME_MS + 6, jointMembership())]);
    await store.truncate(5);
    // Does not fit in the first segment.
    await store.append([normalEntry(logId(3, 5), TIME_MS + 5, sampleBytes(5000, 5))]);
    await store.append([normalEntry(logId(3, 6), TIME_MS + 6, new Uint8Array(), 300)]);
    const noted = store.saveCommitted(logId(3, 5));
    await store.purge(logId(2, 3));
    await noted;
    await store.saveHardState({ term: Number.MAX_SAFE_INTEGER, votedFor: 2, promiseMs: 0, lostUpTo: null });
    await store.close();
  },

  async read(directory) {
    const store = openStore(directory);
    try {
      // The sizes are an estimate, and no part of the format.
      const { sizes: _, ...log } = await store.open({ ...OPTIONS, newInstanceId: 'another' });
      return describeValue({ log, entries: await store.read(1, ALL, ALL) });
    } finally {
      await store.close();
    }
  },
};
