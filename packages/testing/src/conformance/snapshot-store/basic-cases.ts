/** Snapshot store cases for normal operation: publishing, replacing, reading and resuming snapshots. */
import assert from 'node:assert/strict';
import { crc32 } from 'node:zlib';
import type { SnapshotReader, SnapshotStore } from 'zlayer-consensus/ports';
import type { Checks } from '../conformance-suite.ts';
import { expectRejection } from '../expect.ts';
import { LOG_IDENTITY, OTHER_LOG_IDENTITY } from '../fixture.ts';
import { RESTORED_LOG_ID } from '../sample-entries.ts';
import {
  CODEC_ID,
  collect,
  expectBytes,
  expectLatest,
  publishSnapshot,
  type SampleSnapshot,
  type SnapshotStoreContext,
  sampleSnapshot,
  writeChunks,
} from './context.ts';

export const snapshotChecks: Checks<SnapshotStoreContext> = {
  'finds its files while they exist, also after a snapshot was replaced': async ({ store }) => {
    for (const index of [10, 20]) {
      await publishSnapshot(store, sampleSnapshot(index, 100));
      await assert.doesNotReject(async () => await store.checkFiles?.());
    }
  },

  'starts without a snapshot': async ({ store, found }) => {
    assert.equal(found, null);
    await expectLatest(store, null);
  },

  'hides an unpublished snapshot': async ({ store }) => {
    const { meta, chunks } = sampleSnapshot(10);
    const writer = await store.create(meta, CODEC_ID);
    await expectLatest(store, null);
    await writeChunks(writer, chunks);
    await expectLatest(store, null);
    await writer.close({ keep: true });
    await expectLatest(store, null);
  },

  'reports the metadata, size and checksum of a published snapshot': async ({ store }) => {
    const sample = sampleSnapshot(10);
    assert.deepEqual(await publishSnapshot(store, sample), sample.stored);
    await expectLatest(store, sample);
  },

  'stores an empty snapshot': async ({ store }) => {
    const sample = sampleSnapshot(10, 0);
    assert.deepEqual(await publishSnapshot(store, sample), sample.stored);
    await expectLatest(store, sample);
  },

  'stores a large snapshot': async ({ store }) => {
    const sample = sampleSnapshot(10, 4_000_000);
    await publishSnapshot(store, sample);
    await expectLatest(store, sample);
  },

  'replaces the previous snapshot atomically on publish': async ({ store }) => {
    const [older, newer] = [sampleSnapshot(10), sampleSnapshot(20, 90_000)];
    await publishSnapshot(store, older);
    const writer = await store.create(newer.meta, CODEC_ID);
    await writeChunks(writer, newer.chunks);
    await expectLatest(store, older);
    await writer.publish();
    await expectLatest(store, newer);
    await writer.close({ keep: false });
    await expectLatest(store, newer);
  },

  'keeps an open reader valid when newer snapshots are published': async ({ store }) => {
    const [older, newer] = [sampleSnapshot(10), sampleSnapshot(20)];
    await publishSnapshot(store, older);
    const reader = await openLatest(store);
    const bytes = reader.chunks(0)[Symbol.asyncIterator]();
    await bytes.next();
    await publishSnapshot(store, newer);
    await publishSnapshot(store, sampleSnapshot(30));
    assert.deepEqual(reader.snapshot, older.stored);
    expectBytes(await collect(reader.chunks(0)), older.bytes);
    await bytes.return?.();
    await reader.close();
    await expectLatest(store, sampleSnapshot(30));
  },

  'serves concurrent reads from any offset': async ({ store }) => {
    const sample = sampleSnapshot(10);
    await publishSnapshot(store, sample);
    const reader = await openLatest(store);
    const { sizeBytes } = sample.stored;
    const offsets = [0, 1, 2, 65_536, 100_001, sizeBytes - 1, sizeBytes];
    const found = await Promise.all(offsets.map((offset) => collect(reader.chunks(offset))));
    for (const [position, offset] of offsets.entries()) {
      expectBytes(found[position] ?? new Uint8Array(1), sample.bytes.subarray(offset));
    }
    await reader.close();
  },

  'exposes the offset, checksum and bytes of a writer before publish': async ({ store }) => {
    const { meta, chunks, bytes, stored } = sampleSnapshot(10);
    const writer = await store.create(meta, CODEC_ID);
    assert.deepEqual([writer.offsetBytes, writer.checksum], [0, 0]);
    await writeChunks(writer, chunks);
    assert.deepEqual([writer.offsetBytes, writer.checksum], [stored.sizeBytes, stored.checksum]);
    expectBytes(await collect(writer.chunks()), bytes);
    await writer.close({ keep: false });
  },

  'retains a published snapshot when its writer is closed': async ({ store }) => {
    const sample = sampleSnapshot(10);
    const writer = await store.create(sample.meta, CODEC_ID);
    await writeChunks(writer, sample.chunks);
    await writer.publish();
    await writer.close({ keep: false });
    await writer.close({ keep: true });
    await expectLatest(store, sample);
  },

  'rejects writes to a published or closed writer': async ({ store }) => {
    const sample = sampleSnapshot(10);
    const published = await store.create(sample.meta, CODEC_ID);
    await writeChunks(published, sample.chunks);
    await published.publish();
    await assert.rejects(() => published.write(new Uint8Array(10)));
    await published.close({ keep: false });
    const closed = await store.create(sampleSnapshot(20).meta, CODEC_ID);
    await closed.close({ keep: false });
    await assert.rejects(() => closed.write(new Uint8Array(10)));
    await assert.rejects(() => closed.publish());
    await expectLatest(store, sample);
  },

  'rejects every call after close, and can be closed twice': async ({ store }) => {
    await publishSnapshot(store, sampleSnapshot(10));
    await Promise.all([store.close(), store.close()]);
    await store.close();
    await expectRejection(() => store.latest(), 'STORAGE');
    await expectRejection(() => store.create(sampleSnapshot(20).meta, CODEC_ID), 'STORAGE');
  },
};

/** Cases for persistent stores. */
export const reopenedSnapshotChecks: Checks<SnapshotStoreContext> = {
  'returns the latest published snapshot when reopened': async (context) => {
    const samples = [sampleSnapshot(10), sampleSnapshot(20, 70_000), sampleSnapshot(15, 0)];
    for (const sample of samples) {
      await publishSnapshot(context.store, sample);
      assert.deepEqual(await context.reopen(), sample.stored);
      await expectLatest(context.store, sample);
    }
  },

  'persists the terms and indexes of a restored cluster': async (context) => {
    const small = sampleSnapshot(10, 100);
    const membership = { ...small.meta.membership, logId: RESTORED_LOG_ID };
    const meta = { ...small.meta, lastLogId: RESTORED_LOG_ID, membership };
    const sample = { ...small, meta, stored: { ...small.stored, meta } };
    assert.deepEqual(await publishSnapshot(context.store, sample), sample.stored);
    assert.deepEqual(await context.reopen(), sample.stored);
    await expectLatest(context.store, sample);
  },

  'hides an unpublished snapshot when reopened': async (context) => {
    const published = sampleSnapshot(10);
    await publishSnapshot(context.store, published);
    await writeUnpublished(context.store, sampleSnapshot(20));
    assert.deepEqual(await context.reopen(), published.stored);
    await expectLatest(context.store, published);
  },

  'can complete an interrupted snapshot when reopened': async (context) => {
    const sample = sampleSnapshot(20);
    await writeUnpublished(context.store, sample);
    await context.reopen();
    const writer = await context.store.create(sample.meta, CODEC_ID);
    // The store may retain any prefix of the snapshot across a restart.
    await writer.write(sample.bytes.slice(writer.offsetBytes));
    assert.deepEqual(await writer.publish(), sample.stored);
    await writer.close({ keep: false });
    await expectLatest(context.store, sample);
  },

  'rejects an open for a different log, and retains its snapshots, if it is durable': async (context) => {
    const sample = sampleSnapshot(10);
    await publishSnapshot(context.store, sample);
    const next = await context.makeNext();
    if (next.isDurable) {
      await expectRejection(() => next.open(OTHER_LOG_IDENTITY), 'IDENTITY');
    }
    assert.deepEqual(await context.reopen(), sample.stored);
  },
};

/** Cases that need the `lock` capability. */
export const snapshotLockChecks: Checks<SnapshotStoreContext> = {
  'rejects a second open of the same data, and keeps the first store working': async (context) => {
    await publishSnapshot(context.store, sampleSnapshot(10));
    const second = await context.beside();
    await expectRejection(() => second.open(LOG_IDENTITY), 'STORAGE');
    await expectLatest(context.store, sampleSnapshot(10));
    await publishSnapshot(context.store, sampleSnapshot(20));
    await expectLatest(context.store, sampleSnapshot(20));
    assert.deepEqual(await context.reopen(), sampleSnapshot(20).stored);
  },
};

async function openLatest(store: SnapshotStore): Promise<SnapshotReader> {
  const reader = await store.latest();
  assert.ok(reader !== null, 'there is no snapshot');
  return reader;
}

/** Leaves a snapshot unfinished, as a node does when it shuts down during a transfer. */
async function writeUnpublished(store: SnapshotStore, { meta, chunks }: SampleSnapshot): Promise<void> {
  const writer = await store.create(meta, CODEC_ID);
  await writeChunks(writer, chunks.slice(0, -1));
  await writer.close({ keep: true });
}

/** Cases for resuming, superseding and aborting unfinished snapshots. */
export const resumeChecks: Checks<SnapshotStoreContext> = {
  'resumes an interrupted snapshot at the retained offset': async ({ store }) => {
    const sample = sampleSnapshot(10);
    await interrupt(store, sample, { keep: true });
    const writer = await store.create(sample.meta, CODEC_ID);
    const offset = writer.offsetBytes;
    assert.ok(offset > 0 && offset < sample.stored.sizeBytes, `resumed at ${offset}`);
    assert.equal(writer.checksum, crc32(sample.bytes.subarray(0, offset)));
    await writer.write(sample.bytes.slice(offset));
    expectBytes(await collect(writer.chunks()), sample.bytes);
    assert.deepEqual(await writer.publish(), sample.stored);
    await writer.close({ keep: false });
    await expectLatest(store, sample);
  },

  'resumes a snapshot that is interrupted several times': async ({ store }) => {
    const sample = sampleSnapshot(10);
    for (let end = 20_000; end < sample.stored.sizeBytes; end += 20_000) {
      const writer = await store.create(sample.meta, CODEC_ID);
      await writer.write(sample.bytes.slice(writer.offsetBytes, end));
      await writer.close({ keep: true });
    }
    const last = await store.create(sample.meta, CODEC_ID);
    assert.ok(last.offsetBytes > 0, 'no bytes were retained');
    await last.write(sample.bytes.slice(last.offsetBytes));
    assert.deepEqual(await last.publish(), sample.stored);
    await last.close({ keep: false });
    await expectLatest(store, sample);
  },

  'does not resume an aborted snapshot': async ({ store }) => {
    const sample = sampleSnapshot(10);
    await interrupt(store, sample, { keep: false });
    const writer = await store.create(sample.meta, CODEC_ID);
    assert.deepEqual([writer.offsetBytes, writer.checksum], [0, 0]);
    await writer.close({ keep: false });
    await expectLatest(store, null);
  },

  'retains the published snapshot when a new one is aborted': async ({ store }) => {
    const published = sampleSnapshot(10);
    await publishSnapshot(store, published);
    await interrupt(store, sampleSnapshot(20), { keep: false });
    await expectLatest(store, published);
  },

  'discards an unfinished snapshot when one with a different ID is created': async ({ store }) => {
    const [first, second] = [sampleSnapshot(10), sampleSnapshot(20)];
    await interrupt(store, first, { keep: true });
    const other = await store.create(second.meta, CODEC_ID);
    assert.deepEqual([other.offsetBytes, other.checksum], [0, 0]);
    await other.close({ keep: false });
    const again = await store.create(first.meta, CODEC_ID);
    assert.deepEqual([again.offsetBytes, again.checksum], [0, 0]);
    await writeChunks(again, first.chunks);
    assert.deepEqual(await again.publish(), first.stored);
    await again.close({ keep: false });
    await expectLatest(store, first);
  },

  'ignores a writer that was superseded by one with a different ID': async ({ store }) => {
    const [first, second] = [sampleSnapshot(10), sampleSnapshot(20)];
    const replaced = await store.create(first.meta, CODEC_ID);
    await replaced.write(first.bytes.slice(0, 50_000));
    const writer = await store.create(second.meta, CODEC_ID);
    await writeChunks(writer, second.chunks);
    // The store may either ignore or reject this write.
    await replaced.write(first.bytes.slice(50_000)).catch(() => {});
    await assert.rejects(() => replaced.publish());
    await replaced.close({ keep: false });
    assert.deepEqual(await writer.publish(), second.stored);
    await writer.close({ keep: false });
    await expectLatest(store, second);
  },

  'ignores a writer that was superseded by one with the same ID': async ({ store }) => {
    const sample = sampleSnapshot(10);
    const replaced = await store.create(sample.meta, CODEC_ID);
    await replaced.write(sample.bytes.slice(0, 50_000));
    const writer = await store.create(sample.meta, CODEC_ID);
    const offset = writer.offsetBytes;
    await replaced.write(sample.bytes.slice(0, 100)).catch(() => {});
    await replaced.close({ keep: false });
    await writer.write(sample.bytes.slice(offset));
    assert.deepEqual(await writer.publish(), sample.stored);
    await writer.close({ keep: false });
    await expectLatest(store, sample);
  },
};

/** Writes half of a snapshot and closes the writer. */
async function interrupt(
  store: SnapshotStore,
  { meta, chunks }: SampleSnapshot,
  options: { readonly keep: boolean },
): Promise<void> {
  const writer = await store.create(meta, CODEC_ID);
  await writeChunks(writer, chunks.slice(0, Math.ceil(chunks.length / 2)));
  await writer.close(options);
  // Closing a writer again must succeed and change nothing.
  await writer.close(options);
}
