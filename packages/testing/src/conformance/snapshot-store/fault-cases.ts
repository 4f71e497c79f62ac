/** Snapshot store cases for disk errors: an incomplete snapshot is never published, and the old one is retained. */
import assert from 'node:assert/strict';
import type { ErrorCode } from 'zlayer-consensus';
import type { Checks } from '../conformance-suite.ts';
import { expectCode, messagesOf } from '../expect.ts';
import type { FixtureFault } from '../fixture.ts';
import {
  CODEC_ID,
  expectOneOfLatest,
  publishSnapshot,
  type SampleSnapshot,
  type SnapshotStoreContext,
  sampleSnapshot,
  writeChunks,
} from './context.ts';

const [OLDER, NEWER] = [sampleSnapshot(10), sampleSnapshot(20)];

/**
 * The codes with which a store may report a disk error. `STORAGE` stops the node. After `SNAPSHOT`, the node continues
 * without the snapshot.
 */
const FAILED: readonly ErrorCode[] = ['STORAGE', 'SNAPSHOT'];

/** Cases that need the `faults` capability. */
export const snapshotFaultChecks: Checks<SnapshotStoreContext> = {
  'retains the old snapshot and fails the new one on a write error': (context) => failsToWrite(context, 'write'),

  'retains the old snapshot and fails the new one on a sync error': (context) => failsToWrite(context, 'sync'),

  'retains the old snapshot and fails the new one on a full disk': (context) => failsToWrite(context, 'full'),

  'does not acknowledge a snapshot when the disk fails during publish': async (context) => {
    for (const fault of ['write', 'sync', 'full'] as const) {
      await context.withNewContext(async (fresh) => {
        await publishSnapshot(fresh.store, OLDER);
        const writer = await fresh.store.create(NEWER.meta, CODEC_ID);
        await writeChunks(writer, NEWER.chunks);
        fresh.failNext(fault);
        const failure = await writer.publish().then(
          () => null,
          (error: unknown) => error,
        );
        // `publish` may have nothing left to write, but it always has to sync.
        assert.ok(failure !== null || fault !== 'sync', 'published although the disk failed to sync');
        fresh.clearFaults();
        await expectAfterFailure(fresh, failure === null ? [NEWER] : [OLDER, NEWER]);
      });
    }
  },

  'reports a full disk in the error message': async (context) => {
    context.failNext('full');
    const failure = await failureOf(publishSnapshot(context.store, NEWER));
    assert.match(messagesOf(failure), /ENOSPC|space|full/i);
    context.clearFaults();
  },

  'retains its data after a disk error during open': async (context) => {
    await publishSnapshot(context.store, OLDER);
    const writer = await context.store.create(NEWER.meta, CODEC_ID);
    await writeChunks(writer, NEWER.chunks.slice(1));
    await writer.close({ keep: true });
    for (const fault of ['write', 'sync', 'full'] as const) {
      await context.makeNext();
      context.failNext(fault);
      // The store does not have to write anything in `open`, so the call may succeed.
      await context.open().catch((error: unknown) => expectCode(error, FAILED));
      context.clearFaults();
      await context.reopen();
      await expectOneOfLatest(context, [OLDER]);
    }
  },
};

async function failsToWrite(context: SnapshotStoreContext, fault: FixtureFault): Promise<void> {
  await publishSnapshot(context.store, OLDER);
  context.failNext(fault);
  expectCode(await failureOf(publishSnapshot(context.store, NEWER)), FAILED);
  context.clearFaults();
  await expectAfterFailure(context, [OLDER, NEWER]);
}

/** Asserts that the reopened store has one of the `possible` snapshots and can publish another. */
async function expectAfterFailure(context: SnapshotStoreContext, possible: readonly SampleSnapshot[]): Promise<void> {
  await context.reopen();
  await expectOneOfLatest(context, possible);
  await publishSnapshot(context.store, sampleSnapshot(30));
  await context.reopen();
  await expectOneOfLatest(context, [sampleSnapshot(30)]);
}

async function failureOf(work: Promise<unknown>): Promise<unknown> {
  return await work.then(
    () => assert.fail('a snapshot was published although the disk failed'),
    (error: unknown) => error,
  );
}
