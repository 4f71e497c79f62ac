/**
 * Reads a point-in-time view of a node's database file from another process, while the node keeps running. Do not use
 * it in the process of a node: its file descriptors are never closed.
 */
import * as nodeFs from 'node:fs';
import type { SQLOutputValue } from 'node:sqlite';
import { OpenFiles } from '../../file/open-files.ts';
import { type Checksum, PageChecksums } from '../../file/page-checksums.ts';
import { PageReader } from '../../file/page-reader.ts';
import type { Page } from '../../file/wal-format.ts';
import { hasSameContent, type WalEnd } from '../../file/wal-format.ts';
import { NO_BATCH_ID } from '../../replica/position.ts';
import { NodeMetadata } from '../../replica/state-machine/node-metadata.ts';
import { DatabaseSync } from '../../sql/system/node-sqlite.ts';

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
    return { path, batchId: file.batchId, pageCount: file.pageCount, checksums, problems };
  } finally {
    file.close();
  }
}

function findProblems(file: FileView): readonly string[] {
  const found = `${file.get('PRAGMA integrity_check')}`;
  const table = file.get('PRAGMA foreign_key_check');
  return [...(found === 'ok' ? [] : [found]), ...(table === undefined ? [] : [`${table} has foreign key violations`])];
}

/** Returns the numbers of the pages that differ. */
export function findDifferences(left: Inspection, right: Inspection): readonly number[] {
  const length = Math.max(left.pageCount, right.pageCount);
  const numbers = Array.from({ length }, (_, index) => index + 1);
  return numbers.filter((number) => left.checksums.hashOf(number) !== right.checksums.hashOf(number));
}

/** How long to wait for a lock. */
const BUSY_TIMEOUT_MS = 5000;

const READING = { ...nodeFs, openSync: (path: nodeFs.PathLike): number => nodeFs.openSync(path, 'r') };

export class FileView {
  readonly pageBytes: number;
  readonly pageCount: number;
  /** ID of the latest batch; 32 zeros if the database was never replicated. */
  readonly batchId: string;
  readonly #path: string;
  readonly #files: OpenFiles;
  readonly #database: DatabaseSync;
  readonly #pages: PageReader;

  /**
   * Opens the file read-only. A writable connection would checkpoint on close, which could make changes permanent that
   * the Raft log has not accepted.
   */
  constructor(path: string) {
    this.#database = new DatabaseSync(path, { readOnly: true, timeout: BUSY_TIMEOUT_MS });
    if (this.get('PRAGMA journal_mode') !== 'wal') {
      throw new TypeError(`${path} is not a node's database or a backup of one: it is not in WAL mode`);
    }
    this.pageBytes = Number(this.get('PRAGMA page_size'));
    // The first read creates the WAL and its index if they do not exist.
    this.get('SELECT count(*) FROM sqlite_schema');
    const files = new OpenFiles(path, READING);
    const end = this.#beginRead(files);
    this.pageCount = end.pageCount > 0 ? end.pageCount : files.databaseBytes() / this.pageBytes;
    this.#pages = new PageReader(files, this.pageBytes);
    this.#pages.indexWal(0, end.frameCount);
    [this.#path, this.#files] = [path, files];
    const hasPosition = this.get("SELECT 1 FROM sqlite_schema WHERE name = 'zlayer_position'") !== undefined;
    this.batchId = hasPosition ? `${this.get('SELECT batch_id FROM zlayer_position')}` : NO_BATCH_ID;
  }

  /** Returns the first column of the first row. */
  get(text: string): SQLOutputValue | undefined {
    return Object.values(this.#database.prepare(text).get() ?? {})[0];
  }

  readPage(pageNumber: number): Page {
    return this.#pages.readPage(pageNumber);
  }

  /**
   * Checks the hashes `found`, computed from this view's pages, against the checksum or hashes that the node has saved.
   * Returns a description of the damage. Returns null if they match, or if the file is not in the directory of a node.
   */
  findDamage(found: PageChecksums): string | null {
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
    let end = this.#files.readIndex();
    for (; end === null; end = this.#files.readIndex()) {
      // The header of the WAL index is being written, or is damaged. A read through SQLite waits for that write, or
      // repairs the header.
      const other = new DatabaseSync(this.#path, { readOnly: true, timeout: BUSY_TIMEOUT_MS });
      other.exec('SELECT count(*) FROM sqlite_schema');
      other.close();
    }
    latest.indexWal(0, end.frameCount);
    const changed = new Set([...this.#pages.walPages, ...latest.walPages]);
    for (let number = 1; saved !== null && number <= found.usedPages; number += 1) {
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
    const saved = nodeFs.existsSync(`${this.#path}-node`) ? NodeMetadata.readPosition(this.#path) : null;
    return saved?.batchId === this.batchId ? saved.checksum : null;
  }

  /** Ends the read transaction, so that the node can checkpoint again. */
  close(): void {
    this.#database.close();
  }

  /** Begins a read transaction and returns the commit that it sees. Retries if the node commits concurrently. */
  #beginRead(files: OpenFiles): WalEnd {
    for (;;) {
      const before = files.readIndex();
      this.#database.exec('BEGIN');
      this.get('SELECT count(*) FROM sqlite_schema');
      const after = files.readIndex();
      if (before !== null && after !== null && hasSameContent(before, after)) {
        return after;
      }
      this.#database.exec('COMMIT');
    }
  }
}
