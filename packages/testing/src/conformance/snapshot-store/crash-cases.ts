/** Snapshot store cases for crashes: at every moment, either the old or the new snapshot is intact. */
import assert from 'node:assert/strict';
import { crc32 } from 'node:zlib';
import type { SnapshotStore } from 'zlayer-consensus/ports';
import type { Checks } from '../conformance-suite.ts';
import { CRASH_TICKS, forEachCrashPoint, isFrozenFirst, waitTicks } from '../crash-points.ts';
import { abandon } from '../expect.ts';
import {
  CODEC_ID,
  expectOneOfLatest,
  publishSnapshot,
  type SampleSnapshot,
  type SnapshotStoreContext,
  sampleSnapshot,
  writeChunks,
} from './context.ts';

const [FIRST, OLDER, NEWER] = [sampleSnapshot(5, 30_000), sampleSnapshot(10, 60_000), sampleSnapshot(20, 90_000)];

/** Cases that need the `crash` capability. */
export const snapshotCrashChecks: Checks<SnapshotStoreContext> = {
  'retains a published snapshot after a crash': async (context) => {
    for (const [seed, sample] of [FIRST, OLDER, sampleSnapshot(15, 0), NEWER].entries()) {
      const writer = await context.store.create(sample.meta, CODEC_ID);
      await writeChunks(writer, sample.chunks);
      await writer.publish();
      await context.crashAndReopen(seed);
      await expectOneOfLatest(context, [sample]);
    }
  },

  'retains the published snapshot after a crash while writing a new one': async (context) => {
    await publishSnapshot(context.store, OLDER);
    for (const count of NEWER.chunks.keys()) {
      const writer = await context.store.create(NEWER.meta, CODEC_ID);
      const left = NEWER.bytes.subarray(writer.offsetBytes);
      await writeChunks(writer, [left.slice(0, Math.floor(left.byteLength / 2))]);
      abandon(writer.write(left.slice(Math.floor(left.byteLength / 2))));
      if (count % 2 === 1) {
        abandon(writer.close({ keep: true }));
      }
      await context.crashAndReopen(count);
      await expectOneOfLatest(context, [OLDER]);
    }
  },

  'has the old or the new snapshot after a crash during publish': async (context) => {
    for (const [seed, ticks] of CRASH_TICKS.entries()) {
      await context.withNewContext(async (fresh) => {
        await publishSnapshot(fresh.store, OLDER);
        const writer = await fresh.store.create(NEWER.meta, CODEC_ID);
        await writeChunks(writer, NEWER.chunks);
        abandon(writer.publish());
        await waitTicks(ticks);
        await fresh.crashAndReopen(seed);
        await expectOneOfLatest(fresh, [OLDER, NEWER]);
        await expectWritable(fresh);
      });
    }
  },

  'can complete an unfinished snapshot after a crash': async (context) => {
    for (let seed = 0; seed < 10; seed += 1) {
      const sample = sampleSnapshot(100 + seed, 150_000);
      const writer = await context.store.create(sample.meta, CODEC_ID);
      await writeChunks(writer, sample.chunks.slice(0, -1));
      if (seed % 2 === 1) {
        await writer.close({ keep: true });
      }
      await context.crashAndReopen(seed);
      await complete(context.store, sample);
      await context.reopen();
      await expectOneOfLatest(context, [sample]);
    }
  },

  'does not recover an aborted snapshot after a crash': async (context) => {
    for (let seed = 0; seed < 8; seed += 1) {
      await context.withNewContext(async (fresh) => {
        await publishSnapshot(fresh.store, OLDER);
        const writer = await fresh.store.create(NEWER.meta, CODEC_ID);
        await writeChunks(writer, NEWER.chunks);
        await writer.close({ keep: false });
        await fresh.crashAndReopen(seed);
        await expectOneOfLatest(fresh, [OLDER]);
        await complete(fresh.store, NEWER);
        await expectLatestAfterReopen(fresh, NEWER);
      });
    }
  },
};

/** Cases that need the `crash-points` capability. */
export const snapshotCrashPointChecks: Checks<SnapshotStoreContext> = {
  'has the old or the new snapshot after a crash at any disk operation, and the new one if it was acknowledged': (
    context,
  ) =>
    crashAtEveryPoint(context, async (fresh) => {
      await expectWritable(fresh);
    }),

  'loses nothing in a crash at any disk operation followed by a crash during open': (context) =>
    crashAtEveryPoint(context, async (fresh, seed) => {
      const { found } = fresh;
      await fresh.crash(seed + 1);
      await fresh.makeNext();
      await isFrozenFirst(fresh.freezeAfter(seed % 7), fresh.open());
      await fresh.crashAndReopen(seed + 2);
      assert.deepEqual(fresh.found, found);
      await expectWritable(fresh);
    }),

  'can be opened after a crash at any disk operation of the first open': (context) =>
    forEachCrashPoint((point, seed) =>
      context.withUnopenedContext(async (fresh) => {
        const isFrozen = await isFrozenFirst(fresh.freezeAfter(point), fresh.open());
        await fresh.crashAndReopen(seed);
        await expectOneOfLatest(fresh, [null]);
        await expectWritable(fresh);
        return isFrozen;
      }),
    ),

  'can complete an unfinished snapshot after a crash at any disk operation': (context) =>
    forEachCrashPoint((point, seed) =>
      context.withNewContext(async (fresh) => {
        const isFrozen = await isFrozenFirst(fresh.freezeAfter(point), complete(fresh.store, NEWER));
        await fresh.crashAndReopen(seed);
        await complete(fresh.store, NEWER);
        await expectLatestAfterReopen(fresh, NEWER);
        return isFrozen;
      }),
    ),
};

/** Publishes a snapshot over an older one, crashes at each disk operation in turn, and checks the recovered store. */
async function crashAtEveryPoint(
  context: SnapshotStoreContext,
  check: (context: SnapshotStoreContext, seed: number) => Promise<void>,
): Promise<void> {
  await forEachCrashPoint((point, seed) =>
    context.withNewContext(async (fresh) => {
      await publishSnapshot(fresh.store, FIRST);
      await publishSnapshot(fresh.store, OLDER);
      let possible = [OLDER, NEWER];
      const publish = async () => {
        const writer = await fresh.store.create(NEWER.meta, CODEC_ID);
        await writeChunks(writer, NEWER.chunks);
        await writer.publish();
        possible = [NEWER];
        await writer.close({ keep: false });
        await fresh.store.close();
      };
      const isFrozen = await isFrozenFirst(fresh.freezeAfter(point), publish());
      const expected = possible;
      await fresh.crashAndReopen(seed);
      await expectOneOfLatest(fresh, expected);
      await check(fresh, seed);
      return isFrozen;
    }),
  );
}

/** Writes the rest of a snapshot from wherever the store resumes, and publishes it. */
async function complete(store: SnapshotStore, sample: SampleSnapshot): Promise<void> {
  const writer = await store.create(sample.meta, CODEC_ID);
  const offset = writer.offsetBytes;
  assert.ok(offset <= sample.stored.sizeBytes, `resumed at ${offset} of ${sample.stored.sizeBytes}`);
  assert.equal(writer.checksum, crc32(sample.bytes.subarray(0, offset)), 'the checksum of the retained bytes');
  for (let start = offset; start < sample.stored.sizeBytes; start += 20_000) {
    await writer.write(sample.bytes.slice(start, start + 20_000));
  }
  assert.deepEqual(await writer.publish(), sample.stored);
  await writer.close({ keep: false });
}

async function expectWritable(context: SnapshotStoreContext): Promise<void> {
  const next = sampleSnapshot(300, 70_000);
  await publishSnapshot(context.store, next);
  await expectLatestAfterReopen(context, next);
}

/** Reopens the store, and asserts that `sample` is the latest snapshot. */
async function expectLatestAfterReopen(context: SnapshotStoreContext, sample: SampleSnapshot): Promise<void> {
  await context.reopen();
  await expectOneOfLatest(context, [sample]);
}
