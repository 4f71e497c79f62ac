/** A database with every kind of page, and faults of the disk in it. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { PAGE_BYTES } from '../../src/file/database-file.ts';
import { FileMarkers } from '../../src/node/copy/file-markers.ts';

export const EVERY_KIND_OF_PAGE = `
  CREATE TABLE item (id INTEGER PRIMARY KEY, text TEXT, padding);
  CREATE INDEX item_text ON item (text);
  CREATE TABLE large (text);
  WITH RECURSIVE count (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM count WHERE n < 200)
    INSERT INTO item SELECT n, printf('text %03d %80c', n, '.'), 'row ' || n || ';' FROM count;
  INSERT INTO large VALUES (printf('%8000c%s%8000c', 'a', 'in the ' || 'middle', 'b')), (printf('%20000c', 'f'));
  DELETE FROM large WHERE rowid = 2`;

export interface PageKind {
  /** Returns the offset of a byte in such a page. */
  readonly find: (file: Buffer) => number;
  /** Changes that page. */
  readonly write: string;
}

const GROW = "INSERT INTO large VALUES (printf('%60000c', 'n'))";
const SPLIT = 'INSERT INTO item (text) SELECT text FROM item';
const startOf = (page: number): number => (page - 1) * PAGE_BYTES;
const findType = (type: number) => (file: Buffer) =>
  file.findIndex((byte, at) => at % PAGE_BYTES === 0 && at > PAGE_BYTES && byte === type) + PAGE_BYTES - 1;

export const PAGE_KINDS: Readonly<Record<string, PageKind>> = {
  header: { find: () => 63, write: GROW },
  schema: { find: (file) => file.indexOf('padding'), write: 'CREATE TABLE other (text)' },
  'pointer map': { find: () => startOf(3) - 100, write: GROW },
  'table interior': { find: findType(5), write: SPLIT },
  'table leaf': {
    find: (file) => file.indexOf('row 100;'),
    write: "UPDATE item SET padding = 'ROW 100;' WHERE id = 100",
  },
  'index interior': { find: (file) => findType(2)(file) - 20, write: SPLIT },
  'index leaf': { find: (file) => findType(10)(file) - 20, write: SPLIT },
  overflow: { find: (file) => file.indexOf('in the middle'), write: "UPDATE large SET text = 'x' || text" },
  'freelist trunk': { find: (file) => startOf(file.readUInt32BE(32)) + 1000, write: GROW },
  'freelist leaf': {
    find: (file) => startOf(file.readUInt32BE(startOf(file.readUInt32BE(32)) + 8)) + 1000,
    write: GROW,
  },
  position: { find: (file) => file.lastIndexOf('lastTimeMs'), write: GROW },
};

/** Flips one bit of a closed file. As after a fault of the disk, nothing else shows the change. */
export function flipBit(path: string, find: PageKind['find']): void {
  const bytes = readFileSync(path);
  const at = find(bytes);
  assert.ok(at >= 0 && at < bytes.byteLength);
  bytes.writeUInt8(bytes.readUInt8(at) ^ 1, at);
  writeFileSync(path, bytes);
  hideTraces(path);
}

export function hideTraces(path: string): void {
  const marks = new FileMarkers(path);
  marks.markInUse();
  marks.markClosed();
}
