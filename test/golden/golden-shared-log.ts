/** The shared log of a host, with entries and snapshots in its journal and in its archive. */
import assert from 'node:assert/strict';
import { buffer } from 'node:stream/consumers';
import { crc32 } from 'node:zlib';
import { openSharedLog, type SharedLog } from '../../packages/groups/src/log/shared-log.ts';
import { ManualTimers, OWNER, openReplica, STOPPED_CLOCK } from '../../packages/groups/test/log/shared-disk.ts';
import { readAll } from '../../packages/testing/src/conformance/log-store/context.ts';
import { sampleEntry } from '../../packages/testing/src/conformance/sample-entries.ts';
import { publishSnapshot, sampleSnapshot } from '../../packages/testing/src/conformance/snapshot-store/context.ts';
import { describeValue } from './describe-value.ts';
import type { GoldenStore } from './golden-store.ts';

const [ARCHIVED, JOURNALED] = [1, 2];

function open(directory: string): Promise<SharedLog> {
  const ports = { clock: STOPPED_CLOCK, timers: new ManualTimers(), onFailure: assert.ifError };
  return openSharedLog({ ...OWNER, ...ports, directory, segmentBytes: 4096, newInstanceId: 'golden' });
}

async function writeGroup(log: SharedLog, group: number): Promise<void> {
  const { store, snapshots } = await openReplica(log, group);
  await store.saveHardState({ term: 1, votedFor: group, promiseMs: 0, lostUpTo: null });
  await store.append([sampleEntry(1, 1), sampleEntry(1, 2), sampleEntry(1, 3)]);
  await store.truncate(3);
  await publishSnapshot(snapshots, sampleSnapshot(1, 100));
  await store.purge({ term: 1, index: 1 });
  await store.close();
}

async function readGroup(log: SharedLog, group: number): Promise<unknown> {
  const { store, state: opened, snapshots } = await openReplica(log, group);
  // The sizes are derived from the entries, and the recorded releases returned none.
  const { sizes: _sizes, ...state } = opened;
  const snapshot = (await snapshots.latest()) ?? assert.fail('the snapshot is missing');
  const content = { state, entries: await readAll(store), snapshotCrc: crc32(await buffer(snapshot.chunks(0))) };
  await snapshot.close();
  await store.close();
  return content;
}

export const goldenSharedLog: GoldenStore = {
  name: 'shared-log',

  async make(directory) {
    const log = await open(directory);
    await writeGroup(log, ARCHIVED);
    await log.compact();
    await writeGroup(log, JOURNALED);
    await log.close();
  },

  async read(directory) {
    const log = await open(directory);
    try {
      return describeValue([await readGroup(log, ARCHIVED), await readGroup(log, JOURNALED)]);
    } finally {
      await log.close();
    }
  },
};
