import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { describe, test } from 'node:test';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import {
  decodeFrameHead,
  encodeCommit,
  encodeWalHeader,
  FRAME_HEADER_BYTES,
  frameOffset,
  NO_CHECKSUM,
  type Page,
  WAL_HEADER_BYTES,
  type WalFrameHead,
} from '../../src/file/wal-format.ts';

const PAGE_BYTES = 4096;

/** Records a WAL of three commits that SQLite wrote, and the database file before any checkpoint. */
function recordLog(): { readonly wal: Uint8Array; readonly file: Uint8Array; readonly path: string } {
  const directory = temporaryDirectory();
  const path = join(directory, 'recorded');
  const database = new DatabaseSync(path);
  database.exec(`PRAGMA page_size = ${PAGE_BYTES}; PRAGMA journal_mode = wal; PRAGMA synchronous = normal`);
  database.exec('CREATE TABLE item (id INTEGER PRIMARY KEY, text)');
  database.exec("INSERT INTO item (text) VALUES ('one'), (printf('%9000c', '2'))");
  database.exec("UPDATE item SET text = 'three' WHERE id = 1");
  const recorded = { wal: readFileSync(`${path}-wal`), file: readFileSync(path), path: join(directory, 'copy') };
  database.close();
  return recorded;
}

function readFrames(wal: Uint8Array): readonly { readonly head: WalFrameHead; readonly page: Page }[] {
  const count = (wal.byteLength - WAL_HEADER_BYTES) / (FRAME_HEADER_BYTES + PAGE_BYTES);
  return Array.from({ length: count }, (_, index) => {
    const at = frameOffset(index + 1, PAGE_BYTES);
    const head = decodeFrameHead(wal, at);
    const bytes = wal.subarray(at + FRAME_HEADER_BYTES, at + FRAME_HEADER_BYTES + PAGE_BYTES);
    return { head, page: { number: head.pageNumber, bytes } };
  });
}

/** Re-encodes a WAL from its pages, one commit at a time. */
function writeAgain(wal: Uint8Array): Uint8Array {
  const frames = readFrames(wal);
  const salt = frames[0]?.head.salt ?? { salt1: 0, salt2: 0 };
  const header = encodeWalHeader(PAGE_BYTES, salt);
  const parts = [header.bytes];
  let { checksum } = header;
  let pages: Page[] = [];
  for (const { head, page } of frames) {
    pages.push(page);
    if (head.pageCount === 0) {
      continue;
    }
    const commit = encodeCommit({ pages, pageCount: head.pageCount }, salt, checksum);
    parts.push(commit.bytes);
    checksum = commit.checksum;
    pages = [];
  }
  return Buffer.concat(parts);
}

describe('the WAL encoder', () => {
  test('produces the same bytes as SQLite', () => {
    const { wal } = recordLog();
    assert.ok(readFrames(wal).filter(({ head }) => head.pageCount > 0).length >= 3);
    assert.deepEqual(Buffer.from(writeAgain(wal)), wal);
  });

  test('produces a WAL that SQLite recovers', () => {
    const { wal, file, path } = recordLog();
    writeFileSync(path, file);
    writeFileSync(`${path}-wal`, writeAgain(wal));
    const database = new DatabaseSync(path);
    const rows = database.prepare('SELECT id, length(text) AS length FROM item').all();
    database.close();
    assert.deepEqual(
      rows.map(({ id, length }) => [id, length]),
      [
        [1, 5],
        [2, 9000],
      ],
    );
  });

  test('rejects a commit without pages, which the format cannot represent', () => {
    assert.throws(() => encodeCommit({ pages: [], pageCount: 1 }, { salt1: 1, salt2: 2 }, NO_CHECKSUM), RangeError);
  });
});
