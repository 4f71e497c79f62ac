/**
 * Reads a point-in-time view of a node's database file from another process, while the node keeps running. Do not use
 * it in the process of a node: its file descriptors are never closed.
 */
import * as nodeFs from 'node:fs';
import { devNull } from 'node:os';
import { join } from 'node:path';
import type { SQLOutputValue } from 'node:sqlite';
import { fileExists, isWritable } from 'zlayer-consensus/toolkit';
import { OpenFiles } from '../../file/open-files.ts';
import { type Checksum, PageChecksums } from '../../file/page-checksums.ts';
import { PageReader } from '../../file/page-reader.ts';
import { openReadOnlyFile, type ReadOnlyFile } from '../../file/read-only-file.ts';
import { findBrokenSeal } from '../../file/seal.ts';
import { hasSameContent, type Page, scanWal, type WalEnd } from '../../file/wal-format.ts';
import { NO_BATCH_ID } from '../../replica/position.ts';
import { NodeMetadata } from '../../replica/state-machine/node-metadata.ts';

/**
 * The integrity and identity of a database. A *batch* is one replicated set of page changes, and files with the same
 * latest batch must have identical pages.
 */
export interface Inspection {
  readonly path: string;
  /** ID of the latest batch; 32 zeros if the database was never replicated. */
  readonly batchId: string;
  readonly pageCount: number;
  /** The hashes computed from the current contents of the pages. */
  readonly checksums: PageChecksums;
  /** Damaged pages, and the problems reported by SQLite's integrity and foreign key checks. */
  readonly problems: readonly string[];
}

/** Returns the database file that a data directory has, or the path itself if it is a file. */
export function fileOf(path: string): string {
  return nodeFs.statSync(path).isDirectory() ? join(path, 'db') : path;
}

/** Checks a file's integrity, which reads all of it twice. A running node cannot checkpoint in the meantime. */
export function inspectFile(path: string): Inspection {
  const file = new FileView(path);
  try {
    const checksums = new PageChecksums();
    for (let number = 1; number <= file.pageCount; number += 1) {
      checksums.update({ pages: [file.readPage(number)], pageCount: file.pageCount });
    }
    const damage = file.findDamage(checksums);
    const problems = damage === null ? findProblems(file) : [damage];
    file.checkUnchanged();
    return { path, batchId: file.batchId, pageCount: file.pageCount, checksums, problems };
  } finally {
    file.close();
  }
}

function findProblems(file: FileView): readonly string[] {
  const found = `${file.get('PRAGMA integrity_check')}`;
  const table = file.get('PRAGMA foreign_key_check');
  const problems = found === 'ok' ? [] : [found];
  if (table !== undefined) {
    problems.push(`${table} has foreign key violations`);
  }
  return problems;
}

/** Returns the numbers of the pages that differ. */
export function findDifferences(left: Inspection, right: Inspection): readonly number[] {
  const length = Math.max(left.pageCount, right.pageCount);
  const numbers = Array.from({ length }, (_, index) => index + 1);
  return numbers.filter((number) => left.checksums.hashOf(number) !== right.checksums.hashOf(number));
}

/** Opens the files read-only. A WAL or an index that SQLite could not create reads as an empty file. */
const READING = {
  ...nodeFs,
  openSync: (path: nodeFs.PathLike): number => nodeFs.openSync(fileExists(String(path)) ? path : devNull, 'r'),
};

export class FileView {
  readonly pageBytes: number;
  readonly pageCount: number;
  /** ID of the latest batch; 32 zeros if the database was never replicated. */
  readonly batchId: string;
  readonly #path: string;
  readonly #files: OpenFiles;
  readonly #file: ReadOnlyFile;
  readonly #pages: PageReader;
  readonly #brokenSeal: string | null;
  /**
   * True if SQLite can write the WAL index, and so has rebuilt it if necessary. On a read-only volume, the index may be
   * missing, or be left over from a crash.
   */
  readonly #hasCurrentIndex: boolean;

  /**
   * Opens the file read-only. A writable connection would checkpoint on close, which could make changes permanent that
   * the Raft log has not accepted.
   */
  constructor(givenPath: string) {
    // SQLite keeps the WAL beside the target of a symbolic link.
    const path = nodeFs.realpathSync(givenPath);
    this.#brokenSeal = findBrokenSeal(path);
    // This creates the WAL and its index if they do not exist, and the folder is writable.
    this.#file = openReadOnlyFile(path);
    if (this.#file.hasLocks && this.get('PRAGMA journal_mode') !== 'wal') {
      throw new TypeError(`${givenPath} is not a node's database or a backup of one: it is not in WAL mode`);
    }
    this.pageBytes = Number(this.get('PRAGMA page_size'));
    this.#hasCurrentIndex = isWritable(`${path}-shm`);
    const files = new OpenFiles(path, READING);
    const end = this.#beginRead(files);
    // The seal of a backup follows its last page.
    const wholePageCount = Math.floor(files.databaseBytes() / this.pageBytes);
    this.pageCount = end.pageCount > 0 ? end.pageCount : wholePageCount;
    this.#pages = new PageReader(files, this.pageBytes);
    this.#pages.indexWal(0, end.frameCount);
    this.#path = path;
    this.#files = files;
    const hasPosition = this.get("SELECT 1 FROM sqlite_schema WHERE name = 'zlayer_position'") !== undefined;
    this.batchId = hasPosition ? `${this.get('SELECT batch_id FROM zlayer_position')}` : NO_BATCH_ID;
  }

  /** Returns the first column of the first row. */
  get(text: string): SQLOutputValue | undefined {
    return Object.values(this.#file.database.prepare(text).get() ?? {})[0];
  }

  readPage(pageNumber: number): Page {
    return this.#pages.readPage(pageNumber);
  }

  /**
   * Checks the hashes `found`, computed from this view's pages, against the checksum or hashes that the node has saved.
   * A backup is checked against its seal. Returns a description of the damage, or null if none is found.
   */
  findDamage(found: PageChecksums): string | null {
    if (this.#brokenSeal !== null) {
      return this.#brokenSeal;
    }
    const expected = this.#savedChecksum();
    if (expected !== null) {
      return found.checksum === expected
        ? null
        : `it is damaged: its checksum is ${found.checksum}, expected ${expected}`;
    }
    const saved = PageChecksums.load(this.#path);
    // Skip all pages that are in the WAL, including pages written after this view was opened. The node saves its hashes
    // only at checkpoints, so the saved hashes of these pages need not match this view.
    const latest = new PageReader(this.#files, this.pageBytes);
    latest.indexWal(0, this.#readLatestEnd().frameCount);
    const changed = new Set([...this.#pages.walPages, ...latest.walPages]);
    if (saved === null) {
      return null;
    }
    for (let number = 1; number <= found.usedPages; number += 1) {
      if (!changed.has(number) && saved.hashOf(number) !== found.hashOf(number)) {
        return `page ${number} is damaged: it does not match its checksum`;
      }
    }
    return null;
  }

  /**
   * Returns the checksum that the node has saved, if it belongs to exactly the state of this view, and otherwise null.
   * A node saves the checksum of its latest state when it stops, for example.
   */
  #savedChecksum(): Checksum | null {
    const saved = fileExists(`${this.#path}-node`) ? NodeMetadata.readPosition(this.#path) : null;
    return saved?.batchId === this.batchId ? saved.checksum : null;
  }

  /** Call it after reading. Throws a `TypeError` if the file was opened without locks, and has changed since. */
  checkUnchanged(): void {
    this.#file.checkUnchanged();
  }

  /** Ends the read transaction, so that the node can checkpoint again. */
  close(): void {
    this.#file.database.close();
  }

  /** Begins a read transaction and returns the commit that it sees. Retries if the node commits concurrently. */
  #beginRead(files: OpenFiles): WalEnd {
    for (;;) {
      const before = files.readIndex();
      this.#file.database.exec('BEGIN');
      this.get('SELECT count(*) FROM sqlite_schema');
      const after = files.readIndex();
      if (isSameIndex(before, after)) {
        const end = this.#hasCurrentIndex ? after : this.#findEndAtReadStart(files, after);
        if (end !== null) {
          return end;
        }
      }
      this.#file.database.exec('COMMIT');
    }
  }

  /**
   * Returns the end of the WAL at the time when the read began. SQLite ignores an index that no running process
   * maintains, and reads the WAL instead, so this method does the same. An index that changes is maintained.
   */
  #findEndAtReadStart(files: OpenFiles, indexAtReadStart: WalEnd | null): WalEnd | null {
    const scanned = scanWal(files, this.pageBytes);
    const isIndexMaintained = !isSameIndex(indexAtReadStart, files.readIndex());
    return isIndexMaintained ? indexAtReadStart : scanned;
  }

  #readLatestEnd(): WalEnd {
    if (!this.#hasCurrentIndex) {
      return scanWal(this.#files, this.pageBytes);
    }
    for (;;) {
      const end = this.#files.readIndex();
      if (end !== null) {
        return end;
      }
      // The header of the WAL index is being written, or is damaged. A read through SQLite waits for that write, or
      // repairs the header.
      openReadOnlyFile(this.#path).database.close();
    }
  }
}

function isSameIndex(left: WalEnd | null, right: WalEnd | null): boolean {
  if (left === null || right === null) {
    return left === right;
  }
  return hasSameContent(left, right);
}
