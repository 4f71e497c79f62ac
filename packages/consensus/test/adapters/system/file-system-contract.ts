/** Test cases that every `FileSystem` implementation must pass. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import type { FileSystem, OpenFile } from '../../../src/base/ports/file-system.ts';

interface Place {
  readonly fileSystem: FileSystem;
  /** An empty directory. */
  readonly directory: string;
}

export const fileSystemCases: Readonly<Record<string, (place: Place) => Promise<void>>> = {
  'reads data at its written positions, zeros in gaps, and nothing after the end': async (place) => {
    const { file } = await make(place, 'a');
    await file.write(6, bytes(7, 8));
    await file.write(1, bytes(1, 2));
    await file.sync();
    assert.equal(await file.sizeBytes(), 8);
    assert.deepEqual(await file.read(0, 100), bytes(0, 1, 2, 0, 0, 0, 7, 8));
    assert.deepEqual(await file.read(1, 2), bytes(1, 2));
    assert.deepEqual(await file.read(8, 10), bytes());
    assert.deepEqual(await file.read(50, 10), bytes());
    await file.close();
  },

  'returns bytes that the caller owns': async (place) => {
    const { file } = await make(place, 'a');
    await file.write(0, bytes(1, 2, 3));
    (await file.read(0, 3)).fill(9);
    const chunk = bytes(4);
    await file.write(3, chunk);
    chunk.fill(9);
    assert.deepEqual(await file.read(0, 4), bytes(1, 2, 3, 4));
    await file.close();
  },

  'truncates a file, and extends it with zeros': async (place) => {
    const { file } = await make(place, 'a');
    await file.write(0, bytes(1, 2, 3, 4));
    await file.truncate(2);
    assert.deepEqual(await file.read(0, 10), bytes(1, 2));
    await file.truncate(4);
    assert.deepEqual(await file.read(0, 10), bytes(1, 2, 0, 0));
    await file.close();
  },

  'keeps the contents of a file that is opened for writing': async (place) => {
    const { file, path } = await make(place, 'a');
    await file.write(0, bytes(1, 2, 3));
    await file.close();
    const again = await place.fileSystem.openForWriting(path);
    await again.write(1, bytes(9));
    assert.deepEqual(await again.read(0, 10), bytes(1, 9, 3));
    await again.close();
  },

  'opens only an existing file for durable writing, and modifies it in place': async (place) => {
    const { file, path } = await make(place, 'a');
    await file.write(0, bytes(1, 2, 3));
    await file.close();
    const durable = await place.fileSystem.openForDurableWriting(path);
    await durable.write(1, bytes(8, 9, 10));
    await durable.truncate(3);
    assert.deepEqual([await durable.read(0, 10), await durable.sizeBytes()], [bytes(1, 8, 9), 3]);
    await durable.close();
    await assert.rejects(() => durable.write(0, bytes(1)), { code: 'EBADF' });
    await assert.rejects(() => place.fileSystem.openForDurableWriting(`${path}-missing`), { code: 'ENOENT' });
  },

  'rejects writes to a file that is opened for reading': async (place) => {
    const { file, path } = await make(place, 'a');
    await file.write(0, bytes(1));
    await file.close();
    const reader = await place.fileSystem.openForReading(path);
    await assert.rejects(reader.write(0, bytes(2)), { code: 'EBADF' });
    assert.deepEqual(await reader.read(0, 10), bytes(1));
    await reader.close();
  },

  'rejects every call on a closed file except close': async (place) => {
    const { file } = await make(place, 'a');
    await file.close();
    await file.close();
    await assert.rejects(() => file.read(0, 1), { code: 'EBADF' });
    await assert.rejects(() => file.write(0, bytes(1)), { code: 'EBADF' });
  },

  'rejects opening, listing and renaming a missing path, but allows removing it': async ({ fileSystem, directory }) => {
    const path = join(directory, 'missing');
    await assert.rejects(() => fileSystem.openForReading(path), { code: 'ENOENT' });
    await assert.rejects(() => fileSystem.openForWriting(join(path, 'a')), { code: 'ENOENT' });
    await assert.rejects(() => fileSystem.list(path), { code: 'ENOENT' });
    await assert.rejects(() => fileSystem.rename(path, join(directory, 'b')), { code: 'ENOENT' });
    await assert.rejects(() => fileSystem.syncDirectory(path), { code: 'ENOENT' });
    await fileSystem.remove(path);
    await fileSystem.remove(join(path, 'below'));
    assert.deepEqual(await fileSystem.list(directory), []);
  },

  'replaces a file by a rename, while open handles still read the old file': async (place) => {
    const { fileSystem, directory } = place;
    const [first, second] = [await make(place, 'a'), await make(place, 'b')];
    await first.file.write(0, bytes(1));
    await second.file.write(0, bytes(2));
    await fileSystem.rename(first.path, second.path);
    await fileSystem.syncDirectory(directory);
    assert.deepEqual(await fileSystem.list(directory), ['b']);
    const reader = await fileSystem.openForReading(second.path);
    assert.deepEqual([await reader.read(0, 9), await second.file.read(0, 9)], [bytes(1), bytes(2)]);
    await Promise.all([reader.close(), first.file.close(), second.file.close()]);
  },

  'removes a file from its directory, while open handles still read it': async (place) => {
    const { file, path } = await make(place, 'a');
    await file.write(0, bytes(1));
    await place.fileSystem.remove(path);
    assert.deepEqual(await place.fileSystem.list(place.directory), []);
    assert.deepEqual(await file.read(0, 9), bytes(1));
    await file.close();
  },

  'creates directories with their parents, and accepts existing ones': async (place) => {
    const { fileSystem, directory } = place;
    const path = join(directory, 'x', 'y', 'z');
    await fileSystem.makeDirectory(path);
    await fileSystem.makeDirectory(path);
    await fileSystem.makeDirectory(join(directory, 'x', 'w'));
    assert.deepEqual(await fileSystem.list(join(directory, 'x')), ['w', 'y']);
    await (await make(place, 'file')).file.close();
    await assert.rejects(() => fileSystem.makeDirectory(join(directory, 'file')), { code: 'ENOTDIR' });
    await assert.rejects(() => fileSystem.makeDirectory(join(directory, 'file', 'below')), { code: 'ENOTDIR' });
  },

  'renames and removes a directory with its contents, and lists names sorted': async (place) => {
    const { fileSystem, directory } = place;
    await fileSystem.makeDirectory(join(directory, 'old', 'sub'));
    for (const name of ['old/c', 'old/a', 'old/B', 'old/sub/d']) {
      await (await make(place, name)).file.close();
    }
    await fileSystem.rename(join(directory, 'old'), join(directory, 'new'));
    assert.deepEqual(await fileSystem.list(join(directory, 'new')), ['B', 'a', 'c', 'sub']);
    assert.deepEqual(await fileSystem.list(join(directory, 'new', 'sub')), ['d']);
    await fileSystem.remove(join(directory, 'new'));
    assert.deepEqual(await fileSystem.list(directory), []);
  },

  'does not replace a non-empty directory': async (place) => {
    const { fileSystem, directory } = place;
    await fileSystem.makeDirectory(join(directory, 'a'));
    await fileSystem.makeDirectory(join(directory, 'b'));
    await (await make(place, 'b/file')).file.close();
    await assert.rejects(() => fileSystem.rename(join(directory, 'a'), join(directory, 'b')), { code: 'ENOTEMPTY' });
    await fileSystem.remove(join(directory, 'b', 'file'));
    await fileSystem.rename(join(directory, 'a'), join(directory, 'b'));
    assert.deepEqual(await fileSystem.list(directory), ['b']);
  },

  'reports the free space': async ({ fileSystem, directory }) => {
    assert.ok((await fileSystem.freeBytes(directory)) > 0);
  },
};

export function bytes(...values: number[]): Uint8Array {
  return new Uint8Array(values);
}

async function make(
  { fileSystem, directory }: Place,
  name: string,
): Promise<{ readonly file: OpenFile; readonly path: string }> {
  const path = join(directory, name);
  return { file: await fileSystem.openForWriting(path), path };
}
