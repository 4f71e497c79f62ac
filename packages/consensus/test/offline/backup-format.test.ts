import assert from 'node:assert/strict';
import { mkdtemp, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { CorruptionError, StorageError } from '../../src/base/errors.ts';
import { encodeEntries } from '../../src/codec/record.ts';
import { blankEntry } from '../../src/core/entry.ts';
import { logId } from '../../src/core/ids.ts';
import { type BackupFrame, type BackupHeader, decodeFrame, encodeFrame } from '../../src/offline/backup-format.ts';
import { BackupReader } from '../../src/offline/backup-reader.ts';
import { BackupWriter } from '../../src/offline/backup-writer.ts';
import { ProgressTracker } from '../../src/offline/progress.ts';
import type { FileSystem } from '../../src/ports/file-system.ts';
import { systemFileSystem } from '../../src/system/system-file-system.ts';

const HEADER: BackupHeader = {
  createdMs: 1_700_000_000_000,
  source: { nodeId: 3, instanceId: 'store', clusterId: 'cluster', clusterName: 'demo' },
  hardState: { term: 2, votedFor: 1, promiseMs: 0, lostUpTo: null },
  lastLogId: logId(2, 7),
  snapshot: null,
  entryCount: 7,
};

/** Encoded frames that every later release must be able to read. */
const GOLDEN: readonly (readonly [BackupFrame, string])[] = [
  [
    { type: 'header', header: HEADER },
    '96e2fdd014010068e5cf8b01000003000000000000000500000073746f72650107000000636c75737465720400000064656d6f020000000000000001010000000000000000000000000000000002000000000000000700000000000000000700000000000000',
  ],
  [
    { type: 'entries', firstIndex: 7, count: 1, bytes: encodeEntries([blankEntry(logId(2, 7), 9)]) },
    '80e88dfa1501070000000000000001000000254675c00103000000000000020000000000000007000000000000000900000000000000',
  ],
  [{ type: 'chunk', offset: 258, bytes: new Uint8Array([1, 2, 3]) }, '1af8609d16010201000000000000010203'],
  [
    { type: 'end', end: { entryCount: 1, snapshotBytes: 3, checksum: 0xdeadbeef } },
    'ca103ad2170101000000000000000300000000000000efbeadde',
  ],
];

const corrupt = (problem: string): CorruptionError => new CorruptionError(problem);

describe('the backup format', () => {
  for (const [frame, golden] of GOLDEN) {
    test(`matches the golden bytes of version 1: ${frame.type}`, () => {
      assert.equal(Buffer.concat(encodeFrame(frame)).toString('hex'), golden);
      assert.deepEqual(plain(decodeFrame(Buffer.from(golden, 'hex'), corrupt)), plain(frame));
    });

    test(`detects any changed byte and any truncation: ${frame.type}`, () => {
      const bytes = Buffer.concat(encodeFrame(frame));
      for (let at = 0; at < bytes.byteLength; at++) {
        const changed = Buffer.from(bytes);
        changed[at] = (changed[at] ?? 0) ^ 0x10;
        assert.throws(() => decodeFrame(changed, corrupt), CorruptionError, `byte ${at}`);
        assert.throws(() => decodeFrame(bytes.subarray(0, at), corrupt), CorruptionError, `cut at ${at}`);
      }
    });
  }
});

async function makeDirectory(t: TestContext): Promise<string> {
  const path = await mkdtemp(join(tmpdir(), 'zlayer-backup-'));
  t.after(() => rm(path, { recursive: true }));
  return path;
}

describe('BackupWriter and BackupReader', () => {
  test('round-trip a backup', async (t) => {
    const path = join(await makeDirectory(t), 'backup');
    const writer = await BackupWriter.create(systemFileSystem, path);
    await writer.writeHeader({ ...HEADER, lastLogId: logId(2, 2), entryCount: 2 });
    for (const index of [1, 2]) {
      await writer.writeRecord(blankEntry(logId(2, index), 0), encodeEntries([blankEntry(logId(2, index), 0)]));
    }
    await writer.publish();
    const reader = await BackupReader.open(systemFileSystem, path);
    const indexes: number[] = [];
    for await (const part of reader.parts(new ProgressTracker({}))) {
      if (part.type === 'entries') {
        indexes.push(...part.entries.map((entry) => entry.logId.index));
      }
    }
    assert.deepEqual([indexes, reader.sizeBytes], [[1, 2], writer.sizeBytes]);
    await reader.close();
  });

  test("reject entries that have a gap or end before the header's last entry", async (t) => {
    const directory = await makeDirectory(t);
    for (const [name, indexes] of [
      ['gap', [1, 3]],
      ['short', [1]],
    ] as const) {
      const path = join(directory, name);
      const writer = await BackupWriter.create(systemFileSystem, path);
      await writer.writeHeader({ ...HEADER, lastLogId: logId(2, 2), entryCount: 2 });
      for (const index of indexes) {
        await writer.writeRecord(blankEntry(logId(2, index), 0), encodeEntries([blankEntry(logId(2, index), 0)]));
      }
      await writer.publish();
      const reader = await BackupReader.open(systemFileSystem, path);
      const parts = reader.parts(new ProgressTracker({}));
      await assert.rejects(async () => {
        while ((await parts.next()).done !== true) {}
      }, CorruptionError);
      await reader.close();
    }
  });

  for (const call of ['write', 'sync', 'rename'] as const) {
    test(`report a full disk, and leave no file behind: ${call}`, async (t) => {
      const directory = await makeDirectory(t);
      const writer = await BackupWriter.create(failingAt(call), join(directory, 'backup'));
      await assert.rejects(
        async () => {
          try {
            await writer.writeHeader(HEADER);
            await writer.publish();
          } finally {
            await writer.discard();
          }
        },
        (error) => error instanceof StorageError && /cannot write the backup: the disk is full/.test(error.message),
      );
      assert.deepEqual(await readdir(directory), []);
    });
  }
});

/** The real file system, except that one kind of call fails with ENOSPC. */
function failingAt(call: 'write' | 'sync' | 'rename'): FileSystem {
  const fail = async (): Promise<never> => {
    throw Object.assign(new Error('ENOSPC: no space left on device'), { code: 'ENOSPC', syscall: call });
  };
  return {
    ...systemFileSystem,
    ...(call === 'rename' ? { rename: fail } : {}),
    openForWriting: async (path) => {
      const file = await systemFileSystem.openForWriting(path);
      return {
        sizeBytes: () => file.sizeBytes(),
        read: (position, length) => file.read(position, length),
        write: (position, bytes) => (call === 'write' ? fail() : file.write(position, bytes)),
        truncate: (sizeBytes) => file.truncate(sizeBytes),
        sync: () => (call === 'sync' ? fail() : file.sync()),
        close: () => file.close(),
      };
    },
  };
}

/** Converts the bytes to an array, so that a `Buffer` and a `Uint8Array` compare equal. */
function plain(frame: BackupFrame): object {
  return 'bytes' in frame ? { ...frame, bytes: [...frame.bytes] } : frame;
}
