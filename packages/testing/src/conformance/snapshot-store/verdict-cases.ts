/**
 * Snapshot store cases for the data that is kept beside the snapshots: backups, the checksum of the state, and the
 * *verdict*, which records whether the node's state was found to differ from the states of other nodes.
 */
import assert from 'node:assert/strict';
import type { SnapshotReader, StateChecksum, StateVerdict } from 'zlayer-consensus/ports';
import type { Checks } from '../conformance-suite.ts';
import { LOG_IDENTITY } from '../fixture.ts';
import { RESTORED_LOG_ID } from '../sample-entries.ts';
import { expectLatest, publishSnapshot, type SnapshotStoreContext, sampleSnapshot } from './context.ts';

function checksumAt(index: number): StateChecksum {
  return { at: { term: 4, index }, method: 'conformance/1', value: `checksum-${index}` };
}

const SPLIT: StateVerdict = {
  divergedFrom: null,
  splitAt: { term: 4, index: 7 },
  agreeing: [[1], [2], [3]],
  isCopy: false,
  backup: null,
  source: null,
};

const FENCED: StateVerdict = {
  divergedFrom: checksumAt(9),
  splitAt: null,
  agreeing: [[2, 3], [1]],
  isCopy: true,
  backup: 'backup-2',
  source: 2,
  version: 2,
  originalBackup: 'backup-1',
};

export const verdictChecks: Checks<SnapshotStoreContext> = {
  'saves, replaces and removes the verdict in call order': async ({ store }) => {
    assert.equal(await store.loadVerdict(), null);
    await Promise.all([store.saveVerdict(SPLIT), store.saveVerdict(null), store.saveVerdict(FENCED)]);
    assert.deepEqual(await store.loadVerdict(), FENCED);
    await Promise.all([store.saveVerdict(SPLIT), store.saveVerdict(null)]);
    assert.equal(await store.loadVerdict(), null);
  },

  'saves, replaces and removes the checksum in call order': async ({ store }) => {
    assert.equal(await store.loadChecksum(), null);
    await Promise.all([store.saveChecksum(checksumAt(1)), store.saveChecksum(null), store.saveChecksum(checksumAt(2))]);
    assert.deepEqual(await store.loadChecksum(), checksumAt(2));
    await Promise.all([store.saveChecksum(checksumAt(3)), store.saveChecksum(null)]);
    assert.equal(await store.loadChecksum(), null);
  },

  'copies a whole snapshot to a new location for each backup': async ({ store }) => {
    const sample = sampleSnapshot(10);
    await publishSnapshot(store, sample);
    const reader = (await store.latest()) ?? assert.fail('the snapshot is missing');
    let readBytes = 0;
    const counting: SnapshotReader = {
      snapshot: reader.snapshot,
      async *chunks(fromOffset) {
        for await (const chunk of reader.chunks(fromOffset)) {
          readBytes += chunk.byteLength;
          yield chunk;
        }
      },
      close: () => assert.fail('saveBackup must not close the reader'),
    };
    try {
      const location = await store.saveBackup(counting, LOG_IDENTITY);
      assert.match(location, /./);
      assert.ok(readBytes >= sample.bytes.byteLength, 'saveBackup has not read the whole snapshot');
      assert.notEqual(await store.saveBackup(counting, LOG_IDENTITY), location, 'a backup was overwritten');
    } finally {
      await reader.close();
    }
    await expectLatest(store, sample);
  },
};

export const reopenedVerdictChecks: Checks<SnapshotStoreContext> = {
  'persists the verdict and the checksum of a restored cluster': async (context) => {
    const checksum = { ...checksumAt(1), at: RESTORED_LOG_ID };
    const verdict = { ...FENCED, divergedFrom: checksum, splitAt: RESTORED_LOG_ID };
    await context.store.saveVerdict(verdict);
    await context.store.saveChecksum(checksum);
    await context.reopen();
    assert.deepEqual([await context.store.loadVerdict(), await context.store.loadChecksum()], [verdict, checksum]);
  },

  'keeps the verdict and the checksum across a snapshot and a restart, until each is removed': async (context) => {
    const reload = async (): Promise<unknown[]> => {
      await context.reopen();
      return [await context.store.loadVerdict(), await context.store.loadChecksum()];
    };
    await context.store.saveVerdict(FENCED);
    await context.store.saveChecksum(checksumAt(20));
    await publishSnapshot(context.store, sampleSnapshot(10));
    assert.deepEqual(await reload(), [FENCED, checksumAt(20)]);
    await context.store.saveChecksum(null);
    assert.deepEqual(await reload(), [FENCED, null]);
    await context.store.saveVerdict(null);
    assert.deepEqual(await reload(), [null, null]);
  },
};

export const verdictCrashChecks: Checks<SnapshotStoreContext> = {
  'keeps an acknowledged verdict, and its removal, across a crash': async (context) => {
    for (const [seed, verdict] of [SPLIT, FENCED, null, FENCED, SPLIT, null].entries()) {
      await context.store.saveVerdict(verdict);
      await context.crashAndReopen(seed);
      assert.deepEqual(await context.store.loadVerdict(), verdict);
    }
  },

  'does not return a removed checksum after a crash': async (context) => {
    for (let seed = 1; seed <= 6; seed += 1) {
      await context.store.saveChecksum(checksumAt(100 + seed));
      // Publishing a snapshot syncs the store. This gives a lazily written checksum the chance to reach the disk, so
      // that the removal below has to be durable too.
      await publishSnapshot(context.store, sampleSnapshot(10 + seed, 100));
      await context.store.saveChecksum(null);
      await context.crashAndReopen(seed);
      assert.equal(await context.store.loadChecksum(), null);
    }
  },
};
