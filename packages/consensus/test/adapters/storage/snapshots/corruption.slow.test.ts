/** Corrupt, truncated and missing snapshot files. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { crc32 } from 'node:zlib';
import { collect, expectBytes, expectLatest } from '../../../../../testing/src/conformance/snapshot-store/context.ts';
import { MemFileSystem } from '../../../../../testing/src/simulated/disk/mem-file-system.ts';
import {
  type FileSnapshotStore,
  listSnapshotFiles,
  verifySnapshotFile,
} from '../../../../src/adapters/storage/index.ts';
import { CorruptionError } from '../../../../src/base/errors.ts';
import {
  BLOCK_BYTES,
  complete,
  DIRECTORY,
  makeStore,
  namesIn,
  openStore,
  smallSample,
  writePart,
} from './snapshot-disk.ts';

const SAMPLE = smallSample(10);
const OLDER = smallSample(5);
const PATH = `${DIRECTORY}/0000000000000001.snapshot`;
const TRAILER_BYTES = 20;
const BLOCK_HEADER_BYTES = 16;

/** The sample's complete file, and the size of its header. */
const COMPLETE = await completeFile();
const HEADER_BYTES = COMPLETE.byteLength - TRAILER_BYTES - SAMPLE.bytes.byteLength - 5 * BLOCK_HEADER_BYTES;

describe('one flipped bit', () => {
  test('in the header or the trailer is detected on open', async () => {
    for (const at of [...range(0, HEADER_BYTES), ...range(COMPLETE.byteLength - TRAILER_BYTES, COMPLETE.byteLength)]) {
      const fileSystem = await diskWith(flipped(at));
      const store = makeStore(fileSystem);
      assert.equal(await store.open(), null, `byte ${at}`);
      assert.equal(await store.latest(), null);
      const [corruptFile] = store.listCorrupt();
      assert.equal(corruptFile?.location, `${PATH}.damaged`);
      assert.match(corruptFile.problem, /snapshot file '.*1\.snapshot' is corrupt at byte \d+: /);
      assert.deepEqual(namesIn(fileSystem), ['0000000000000001.snapshot.damaged']);
    }
  });

  test('in a block is detected on read, and reported with the offset of the block', async () => {
    for (const at of range(HEADER_BYTES, COMPLETE.byteLength - TRAILER_BYTES)) {
      const store = await openStore(await diskWith(flipped(at)));
      const blockAt =
        HEADER_BYTES +
        Math.floor((at - HEADER_BYTES) / (BLOCK_BYTES + BLOCK_HEADER_BYTES)) * (BLOCK_BYTES + BLOCK_HEADER_BYTES);
      await expectCorruption(store, new RegExp(`^snapshot file '${PATH}' is corrupt at byte ${blockAt}: `));
    }
  });

  test('is detected by verification at any offset', async () => {
    assert.equal((await verifySnapshotFile(PATH, await diskWith(COMPLETE))).problem, null);
    for (const at of range(0, COMPLETE.byteLength)) {
      const { problem, path } = await verifySnapshotFile(PATH, await diskWith(flipped(at)));
      assert.match(problem ?? 'none', /is corrupt at byte \d+: /, `byte ${at}`);
      assert.equal(path, PATH);
    }
  });
});

describe('a file of the wrong length', () => {
  test('is rejected when truncated at any offset', async () => {
    for (const length of range(0, COMPLETE.byteLength)) {
      const store = makeStore(await diskWith(COMPLETE.slice(0, length)));
      assert.equal(await store.open(), null, `${length} bytes`);
      assert.match(store.listCorrupt()[0]?.problem ?? '', /is corrupt at byte \d+: /);
    }
  });

  test('is rejected when it has trailing bytes', async () => {
    for (const tail of [new Uint8Array(1), new Uint8Array(5000), COMPLETE, COMPLETE.slice(-TRAILER_BYTES)]) {
      const store = makeStore(await diskWith(new Uint8Array(Buffer.concat([COMPLETE, tail]))));
      assert.equal(await store.open(), null, `${tail.byteLength} bytes more`);
    }
  });
});

describe('a misplaced block', () => {
  test('from the same file is detected', async () => {
    const bytes = COMPLETE.slice();
    bytes.copyWithin(blockAt(1), blockAt(2), blockAt(3));
    await expectCorruption(await openStore(await diskWith(bytes)), /is corrupt at byte \d+: block has offset 1200/);
  });

  test('from another snapshot is detected, although it is valid there', async () => {
    const fileSystem = new MemFileSystem();
    await complete(await openStore(fileSystem), { ...SAMPLE, meta: smallSample(11).meta });
    const other = fileSystem.fileBytes(PATH);
    assert.equal(other.byteLength, COMPLETE.byteLength);
    const bytes = COMPLETE.slice();
    bytes.set(other.subarray(blockAt(1), blockAt(2)), blockAt(1));
    await expectCorruption(await openStore(await diskWith(bytes)), /block checksum is/);
  });

  test('with a valid block checksum is detected by the snapshot checksum', async () => {
    const [payload, bytes] = [COMPLETE.slice(blockAt(0) + BLOCK_HEADER_BYTES, blockAt(1)), COMPLETE.slice()];
    payload.fill(7);
    bytes.set(payload, blockAt(0) + BLOCK_HEADER_BYTES);
    const view = new DataView(bytes.buffer);
    const header = crc32(bytes.subarray(12, HEADER_BYTES));
    view.setUint32(blockAt(0), crc32(bytes.subarray(blockAt(0) + 4, blockAt(1)), header), true);
    await expectCorruption(await openStore(await diskWith(bytes)), /snapshot checksum is/);
  });
});

describe('a corrupt snapshot', () => {
  test('stays quarantined across restarts if the corruption is detected on open', async () => {
    const fileSystem = await diskAfterTwoSnapshots();
    fileSystem.flipBit(`${DIRECTORY}/0000000000000002.snapshot`, 100);
    const store = makeStore(fileSystem);
    assert.deepEqual(await store.open(), null);
    const names = ['0000000000000002.snapshot.damaged'];
    assert.deepEqual(namesIn(fileSystem), names);
    await store.close();
    const again = makeStore(fileSystem);
    assert.deepEqual(await again.open(), null);
    assert.deepEqual(again.listCorrupt(), [
      { location: `${DIRECTORY}/${names[0]}`, problem: 'quarantined by an earlier run' },
    ]);
    await complete(again, SAMPLE);
    assert.deepEqual(namesIn(fileSystem), [...names, '0000000000000003.snapshot']);
  });

  test('is no longer served once detected', async () => {
    const { fileSystem, store } = await openWithCorruptBlock();
    await expectCorruption(store, /corrupt at byte/);
    assert.equal(await store.latest(), null);
    assert.deepEqual(namesIn(fileSystem), ['0000000000000002.snapshot.damaged']);
    assert.match(store.listCorrupt()[0]?.problem ?? '', /is corrupt at byte/);
  });

  test('is already quarantined when the read fails', async () => {
    const { store } = await openWithCorruptBlock();
    const reader = (await store.latest()) ?? assert.fail();
    await assert.rejects(collect(reader.chunks(0)), CorruptionError);
    assert.deepEqual(
      store.listCorrupt().map(({ location }) => location),
      [`${DIRECTORY}/0000000000000002.snapshot.damaged`],
    );
    await reader.close();
  });

  test('is superseded by the next snapshot and stays quarantined', async () => {
    const { fileSystem, store } = await openWithCorruptBlock();
    await expectCorruption(store, /corrupt at byte/);
    const next = smallSample(30);
    await complete(store, next);
    await expectLatest(store, next);
    await complete(store, smallSample(40));
    const names = ['2.snapshot.damaged', '4.snapshot'].map((name) => `000000000000000${name}`);
    assert.deepEqual(namesIn(fileSystem), names);
  });

  test('still serves open readers that skip the corrupt block', async () => {
    const { store } = await openWithCorruptBlock();
    const reader = await store.latest();
    assert.ok(reader !== null);
    await expectCorruption(store, /corrupt at byte/);
    const from = 2 * BLOCK_BYTES;
    expectBytes(await collect(reader.chunks(from)), SAMPLE.bytes.subarray(from));
    await reader.close();
  });
});

test('treats a deleted file like a corrupt one, and replaces it with the next snapshot', async () => {
  const fileSystem = await diskWith(COMPLETE);
  const store = await openStore(fileSystem);
  await fileSystem.remove(PATH);
  assert.equal(await store.latest(), null);
  await complete(store, smallSample(20));
  await expectLatest(store, smallSample(20));
});

test('rejects a file with a newer format version and leaves it unchanged', async () => {
  const bytes = COMPLETE.slice();
  bytes[12] = 2;
  new DataView(bytes.buffer).setUint32(8, crc32(bytes.subarray(12, HEADER_BYTES)), true);
  const fileSystem = await diskWith(bytes);
  await assert.rejects(
    () => makeStore(fileSystem).open(),
    (error: Error) => {
      assert.match(error.message, /format version 2, this release reads version 1; use the release that wrote it/);
      return true;
    },
  );
  assert.deepEqual(namesIn(fileSystem), ['0000000000000001.snapshot']);
});

test('lists the files without opening a store or modifying them', async () => {
  const fileSystem = await diskAfterTwoSnapshots();
  const store = await openStore(fileSystem);
  await writePart(store, smallSample(30), 1000);
  await store.close();
  await (await fileSystem.openForWriting(PATH)).write(0, COMPLETE);
  fileSystem.flipBit(`${DIRECTORY}/0000000000000002.snapshot`, 100);
  const names = namesIn(fileSystem);
  const { snapshots, corrupt, unfinished } = await listSnapshotFiles(DIRECTORY, fileSystem);
  assert.deepEqual(snapshots, [{ path: PATH, snapshot: SAMPLE.stored, owner: '' }]);
  assert.deepEqual(
    corrupt.map(({ path }) => path),
    [`${DIRECTORY}/0000000000000002.snapshot`],
  );
  assert.deepEqual(unfinished, [`${DIRECTORY}/0000000000000003.unfinished`]);
  assert.deepEqual(namesIn(fileSystem), names);
});

async function completeFile(): Promise<Uint8Array> {
  const fileSystem = new MemFileSystem();
  await complete(await openStore(fileSystem), SAMPLE);
  return fileSystem.fileBytes(PATH);
}

async function diskWith(bytes: Uint8Array): Promise<MemFileSystem> {
  const fileSystem = new MemFileSystem();
  await fileSystem.makeDirectory(DIRECTORY);
  await (await fileSystem.openForWriting(PATH)).write(0, bytes);
  return fileSystem;
}

async function diskAfterTwoSnapshots(): Promise<MemFileSystem> {
  const fileSystem = new MemFileSystem();
  const store = await openStore(fileSystem);
  await complete(store, OLDER);
  await complete(store, SAMPLE);
  await store.close();
  return fileSystem;
}

async function openWithCorruptBlock(): Promise<{ fileSystem: MemFileSystem; store: FileSnapshotStore }> {
  const fileSystem = await diskAfterTwoSnapshots();
  fileSystem.flipBit(`${DIRECTORY}/0000000000000002.snapshot`, 8 * (blockAt(1) + 50));
  return { fileSystem, store: await openStore(fileSystem) };
}

async function expectCorruption(store: FileSnapshotStore, message: RegExp): Promise<void> {
  const reader = await store.latest();
  assert.ok(reader !== null, 'the file was already rejected on open');
  await assert.rejects(collect(reader.chunks(0)), (error: unknown) => {
    assert.ok(error instanceof CorruptionError);
    assert.match(error.message, message);
    return true;
  });
  await reader.close();
}

/** The complete file with one bit flipped in byte `at`. The bit varies with the offset. */
function flipped(at: number): Uint8Array {
  const bytes = COMPLETE.slice();
  bytes[at] = (bytes[at] ?? 0) ^ (1 << (at % 8));
  return bytes;
}

function blockAt(index: number): number {
  return HEADER_BYTES + index * (BLOCK_BYTES + BLOCK_HEADER_BYTES);
}

function range(from: number, to: number): readonly number[] {
  return Array.from({ length: to - from }, (_, n) => from + n);
}
