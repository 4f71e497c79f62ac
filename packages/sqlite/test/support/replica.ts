/** Test database files, which are removed when the test ends. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { decodeBatch, encodeBatch } from '../../src/file/batch/batch-codec.ts';
import { BufferArena } from '../../src/file/buffer-arena.ts';
import { createDatabaseFile } from '../../src/file/database-file.ts';
import type { Batch } from '../../src/file/page-reader.ts';
import { ReplicaFile, type ReplicaFileOptions } from '../../src/file/replica-file.ts';
import type { PageCommit } from '../../src/file/wal-format.ts';

/** Returns the path of a nonexistent file in a new temporary directory. */
export function newPath(t: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'zlayer-sqlite-'));
  t.after(() => rmSync(directory, { recursive: true }));
  return join(directory, 'db');
}

/** An open file with a table `item (id, text)`. */
export function openReplica(t: TestContext, options: ReplicaFileOptions = {}): { file: ReplicaFile; path: string } {
  const path = newPath(t);
  createDatabaseFile(path);
  const file = ReplicaFile.open(path, options);
  change(file, 'CREATE TABLE item (id INTEGER PRIMARY KEY, text)');
  file.confirm();
  return { file, path };
}

/** Runs statements as a batch and leaves it pending. */
export function change(file: ReplicaFile, sql: string): Batch {
  const { batch } = file.write((writer) => writer.exec(sql));
  if (batch === null) {
    throw new Error(`changed nothing: ${sql}`);
  }
  return batch;
}

export function encodeWhole(batch: Batch): Uint8Array {
  return Buffer.concat(Array.from(encodeBatch(batch), (chunk) => Buffer.from(chunk)));
}

export function decodeWhole(bytes: Uint8Array, file: ReplicaFile): PageCommit {
  const { read, length, pageCount } = decodeBatch(bytes, file);
  return { pages: read(length, new BufferArena()), pageCount };
}

/** Returns the `text` column as the application sees it. */
export function readTexts(file: ReplicaFile): readonly unknown[] {
  return file.reader
    .prepare('SELECT text FROM item ORDER BY id')
    .all()
    .map((row) => row['text']);
}
