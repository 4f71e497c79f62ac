import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { Readable } from 'node:stream';
import { describe, type TestContext, test } from 'node:test';
import { backupFile } from '../src/cli/offline/backup-restore.ts';
import { inspectFile } from '../src/cli/offline/inspect-file.ts';
import { createDatabaseFile, PAGE_BYTES, writeCopy } from '../src/file/database-file.ts';
import { hashPage } from '../src/file/page-checksums.ts';
import { ReplicaFile, type ReplicaFileOptions } from '../src/file/replica-file.ts';
import { hashClosedFile } from '../src/file/scrub.ts';
import { Replica } from '../src/replica/replica.ts';
import { encodeAppliedState, NOTHING_APPLIED } from '../src/replica/state-machine/entries.ts';
import { EVERY_KIND_OF_PAGE, flipBit, PAGE_KINDS } from './support/damage.ts';
import { newPath } from './support/replica.ts';

const DAMAGED = { code: 'DIVERGED', message: /damaged/ };

function execute(replica: Replica, text: string): Uint8Array {
  const { outcomes, entry } = replica.execute([(writer) => writer.exec(text)], encodeAppliedState(NOTHING_APPLIED));
  assert.deepEqual(outcomes, [null]);
  return entry;
}

function write(replica: Replica, text: string): Uint8Array {
  const entry = execute(replica, text);
  assert.equal(replica.apply(entry), 'confirmed');
  return entry;
}

function use<T>(path: string, run: (replica: Replica, file: ReplicaFile) => T, options?: ReplicaFileOptions): T {
  const file = ReplicaFile.open(path, options);
  try {
    return run(Replica.open(file), file);
  } finally {
    file.close();
  }
}

function copy(t: TestContext, path: string): string {
  const to = newPath(t);
  for (const end of ['', '-wal', '-checksums'].filter((each) => fs.existsSync(path + each))) {
    fs.copyFileSync(path + end, to + end);
  }
  return to;
}

/** Returns two identical closed files. */
function createTwo(t: TestContext, text: string = EVERY_KIND_OF_PAGE): readonly [string, string] {
  const path = newPath(t);
  createDatabaseFile(path);
  use(path, (replica) => write(replica, text));
  return [path, copy(t, path)];
}

function readCopy(file: ReplicaFile): Buffer {
  const [snapshot, chunks] = [file.openSnapshot(), [] as Uint8Array[]];
  for (let chunk = snapshot.readNext(); chunk !== null; chunk = snapshot.readNext()) {
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}

test('the offline backup of a file of several megabytes has all its pages', async (t) => {
  const [path] = createTwo(t, 'CREATE TABLE item (data); INSERT INTO item VALUES (randomblob(2500000))');
  await backupFile(path, `${path}.backup`);
  const pages = fs.readFileSync(path);
  assert.ok(fs.readFileSync(`${path}.backup`).subarray(0, pages.length).equals(pages));
});

describe('a flipped bit', () => {
  for (const [name, kind] of Object.entries(PAGE_KINDS)) {
    test(`in a page of the kind "${name}" is found by a write, a copy, a backup and a scrub`, async (t) => {
      const [path, intact] = createTwo(t);
      const checksum = hashClosedFile(intact);
      flipBit(path, kind.find);
      assert.notEqual(hashClosedFile(path), checksum);
      await assert.rejects(backupFile(copy(t, path), `${path}.backup`), { code: 'CORRUPTION' });
      assert.match(inspectFile(copy(t, path)).problems.join(), /page \d+ is damaged/);
      use(path, (replica, file) => {
        assert.throws(() => execute(replica, kind.write), DAMAGED);
        // Undoing the batch has not made the damaged page count as intact.
        assert.equal(file.checksum, checksum);
        assert.throws(() => readCopy(file), DAMAGED);
        assert.throws(() => file.verifyPages(1, file.pageCount), {
          ...DAMAGED,
          message: /damaged: it does not match its checksum/,
        });
      });
    });
  }

  test('is found when the batch of another node changes its page', (t) => {
    const [path, intact] = createTwo(t);
    flipBit(path, (file) => file.indexOf('row 100;') + 4);
    const entry = use(intact, (replica) => write(replica, "UPDATE item SET padding = 'ROW 100;' WHERE id = 100"));
    use(path, (replica) => assert.throws(() => replica.apply(entry), DAMAGED));
  });

  test('is found in a page that SQLite copies elsewhere and frees, without writing it', (t) => {
    // SQLite moves the cells of the last leaf into the root when its sibling is emptied.
    const rows = `CREATE TABLE item (text); CREATE TABLE spare AS SELECT zeroblob(9000); DELETE FROM spare;
      INSERT INTO item VALUES (printf('first%3000c', '.')), (printf('second%3000c', '.'))`;
    const moves = [
      [rows, 'second', 'DELETE FROM item WHERE rowid = 1'],
      [rows, 'first', 'DELETE FROM item WHERE rowid = 2'],
      [EVERY_KIND_OF_PAGE, 'in the middle', 'CREATE TABLE other AS SELECT * FROM large; DROP TABLE large'],
      [EVERY_KIND_OF_PAGE, 'in the middle', 'DELETE FROM item; PRAGMA incremental_vacuum'],
    ] as const;
    for (const [contents, text, statements] of moves) {
      const [path] = createTwo(t, contents);
      flipBit(path, (file) => file.lastIndexOf(text));
      use(path, (replica) => assert.throws(() => execute(replica, statements), DAMAGED, statements));
    }
  });

  test('in a staged page is not taken for an overwritten part, which would make one node reject the batch', (t) => {
    const [path, intact] = createTwo(t);
    const entries = use(intact, (replica) => [
      ...replica.split(execute(replica, 'INSERT INTO large VALUES (randomblob(2e6))')),
    ]);
    use(path, (replica) => entries.slice(0, -1).map((part) => replica.apply(part)));
    flipBit(path, (file) => file.byteLength - 10 * PAGE_BYTES);
    use(path, (replica) => assert.throws(() => entries.slice(-1).map((last) => replica.apply(last)), DAMAGED));
  });

  test('in a copy is found by its receiver, also if it is flipped in two pages, or pages are swapped', async (t) => {
    const [path] = createTwo(t);
    const bytes = use(path, (_, file) => readCopy(file));
    const page = (number: number): Buffer => bytes.subarray((number - 1) * PAGE_BYTES, number * PAGE_BYTES);
    const flipped = (...offsets: number[]): Uint8Array => bytes.map((byte, at) => byte ^ Number(offsets.includes(at)));
    const copies = [
      flipped(5000),
      flipped(5000, 5000 + PAGE_BYTES),
      flipped(17),
      // The page count. A higher byte would make the result depend on the free disk space.
      flipped(30),
      Buffer.concat([page(1), page(3), page(2), bytes.subarray(3 * PAGE_BYTES)]),
      bytes.subarray(0, -PAGE_BYTES),
      bytes.subarray(0, 3 * PAGE_BYTES),
    ];
    for (const damaged of copies) {
      await assert.rejects(writeCopy(path, Readable.from([damaged])), { code: 'SNAPSHOT' });
    }
    await writeCopy(path, Readable.from([bytes.subarray(0, 7), bytes.subarray(7, 5001), bytes.subarray(5001)]));
    assert.deepEqual(fs.readFileSync(`${path}-copy`), fs.readFileSync(path));
  });

  test('makes every node reject the batch of a writer that has not verified its file after a crash', (t) => {
    const [path, intact] = createTwo(t);
    flipBit(path, (file) => file.indexOf('row 100;'));
    const entry = use(path, (_, file) => execute(Replica.open(file, false), 'DELETE FROM large'));
    use(intact, (replica) => assert.equal(replica.apply(entry), 'rejected'));
  });
});

describe('the hashes of the pages', () => {
  test('are those of the reference implementation of MurmurHash3_x86_128', () => {
    const bytes = Uint8Array.from({ length: 4096 }, (_, index) => index % 251);
    assert.equal(hashPage({ number: 7, bytes }), 0x2708640a10065431n);
  });

  test('are not computed again at a start, after a close or after a crash', (t) => {
    const [path] = createTwo(t, 'CREATE TABLE large AS SELECT zeroblob(2e6)');
    const [crashed, checksum] = use(path, (replica, file) => {
      write(replica, 'INSERT INTO large VALUES (1)');
      file.checkpoint();
      write(replica, 'INSERT INTO large VALUES (2)');
      return [copy(t, path), file.checksum];
    });
    for (const each of [path, crashed]) {
      let readBytes = 0;
      const readSync = (...args: Parameters<typeof fs.readSync>): number => {
        readBytes += args[1].byteLength;
        return fs.readSync(...args);
      };
      // Safe: the file calls it with one of the overloads, and it passes all arguments on.
      const fileSystem = { ...fs, readSync: readSync as typeof fs.readSync };
      use(each, (replica) => replica.verifyChecksum(checksum), { fileSystem });
      assert.ok(readBytes < 10 * PAGE_BYTES, `${readBytes} bytes`);
    }
  });

  test('are computed again if they are outdated, and the replay of the last batch then verifies the file', (t) => {
    const [path, old] = createTwo(t);
    const entry = use(path, (replica) => write(replica, 'DELETE FROM item'));
    fs.copyFileSync(`${old}-checksums`, `${path}-checksums`);
    const damaged = copy(t, path);
    flipBit(damaged, (file) => file.indexOf('in the middle'));
    use(damaged, (_, file) => assert.throws(() => Replica.recover(file).apply(entry), DAMAGED));
    use(path, (_, file) => {
      const replica = Replica.recover(file);
      assert.equal(replica.apply(entry), 'duplicate');
      write(replica, "INSERT INTO item (text) VALUES ('a')");
    });
  });
});
