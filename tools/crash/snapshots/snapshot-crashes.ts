/** Kill points and checker of the snapshot store workload. */
import assert from 'node:assert/strict';
import { crc32 } from 'node:zlib';
import { openDurableStorage } from '../../../packages/consensus/src/adapters/storage/data-directory.ts';
import type { SnapshotStore } from '../../../packages/consensus/src/base/ports/snapshot-store.ts';
import { LOG_IDENTITY } from '../../../packages/testing/src/conformance/fixture.ts';
import type { Checked, CrashChecker, CrashWorkload, KilledProcess } from '../support/crash-run.ts';
import type { KillTargets } from '../support/kill-point.ts';
import { CRASH_CODEC_ID, crashBytes, crashMeta } from './crash-snapshot.ts';

const KILL_TARGETS: KillTargets = {
  opening: { weight: 1, occurrences: 1 },
  opened: { weight: 1, occurrences: 1 },
  created: { weight: 1, occurrences: 15 },
  written: { weight: 3, occurrences: 60 },
  kept: { weight: 2, occurrences: 5 },
  discarded: { weight: 1, occurrences: 2 },
  'call publish': { weight: 4, occurrences: 15 },
  'done publish': { weight: 2, occurrences: 15 },
  'file write': { weight: 2, occurrences: 60 },
  'file sync': { weight: 3, occurrences: 15 },
  'file sync done': { weight: 2, occurrences: 15 },
  'file rename': { weight: 3, occurrences: 15 },
  'file rename done': { weight: 3, occurrences: 15 },
  'file sync-directory': { weight: 2, occurrences: 15 },
  'file sync-directory done': { weight: 2, occurrences: 15 },
  'file remove': { weight: 2, occurrences: 10 },
  'file remove done': { weight: 2, occurrences: 10 },
};

export const snapshotCrashes: CrashWorkload = {
  name: 'snapshots',
  killTargets: KILL_TARGETS,
  createChecker: () => new SnapshotChecker(),
};

/**
 * Checks that the newest snapshot is intact, and is either the last acknowledged one or the one that was being
 * published.
 */
class SnapshotChecker implements CrashChecker {
  /** The number of the newest snapshot at the previous check. */
  #published = 0;

  async check({ directory, reports }: KilledProcess): Promise<Checked> {
    const numbersOf = (wanted: string): number[] =>
      reports.filter(({ name }) => name === wanted).map(({ number }) => number);
    const done = numbersOf('done publish');
    const acknowledged = done.at(-1) ?? this.#published;
    const called = numbersOf('call publish').at(-1) ?? this.#published;
    const storage = await openDurableStorage({ directory });
    try {
      const { snapshotStore } = storage;
      const found = await snapshotStore.open(LOG_IDENTITY);
      const number = found?.meta.lastLogId.index ?? 0;
      assert.ok(
        number >= acknowledged && number <= called,
        `the newest snapshot is ${number}; expected ${acknowledged} to ${called}`,
      );
      assert.deepEqual(snapshotStore.listCorrupt?.() ?? [], []);
      if (number > 0) {
        await checkSnapshot(snapshotStore, number);
      }
      this.#published = number;
      return { acknowledged: done.length, unacknowledged: number - acknowledged };
    } finally {
      await storage.close();
    }
  }
}

async function checkSnapshot(store: SnapshotStore, number: number): Promise<void> {
  const reader = await store.latest();
  assert.ok(reader !== null);
  const bytes = crashBytes(number);
  const { meta, ...described } = reader.snapshot;
  assert.deepEqual(meta, crashMeta(number));
  assert.deepEqual(described, { sizeBytes: bytes.byteLength, checksum: crc32(bytes), codecId: CRASH_CODEC_ID });
  assert.equal(Buffer.compare(await joined(reader.chunks(0)), bytes), 0, 'the content of the snapshot differs');
  await reader.close();
}

async function joined(chunks: AsyncIterable<Uint8Array>): Promise<Buffer> {
  const all: Uint8Array[] = [];
  for await (const chunk of chunks) {
    all.push(chunk);
  }
  return Buffer.concat(all);
}
