/**
 * A node's database file as another process sees it, page by page, at one moment: the node may go on meanwhile. Not for a
 * process with a node of its own, as the descriptors stay open.
 */
import * as nodeFs from 'node:fs';
import { DatabaseSync, type SQLOutputValue } from 'node:sqlite';
import { crc32 } from 'node:zlib';
import { OpenFiles } from '../file/open-files.ts';
import { PageReader } from '../file/page-reader.ts';
import type { Page } from '../file/wal-format.ts';
import { hasSameContent, type WalEnd } from '../file/wal-format.ts';
import { NO_BATCH_ID } from '../replica/position.ts';

/** Whether a database is sound, and what identifies its state: equal groups must mean equal pages, on all nodes. */

export interface Inspection {
  readonly path: string;
  /** Names the newest group of transactions that it has; 32 zeros if it never was a node's. */
  readonly batchId: string;
  readonly pageCount: number;
  /** CRC-32 of each page. */
  readonly checksums: Uint32Array;
  /** What SQLite finds wrong with it; empty if nothing. */
  readonly problems: readonly string[];
}

/** Reads all of it, twice: a node that runs on it goes on, but makes no checkpoints meanwhile. */
export function inspectFile(path: string): Inspection {
  const file = new FileView(path);
  try {
    const checksums = Uint32Array.from({ length: file.pageCount }, (_, index) => crc32(file.readPage(index + 1).bytes));
    const hasPosition = file.get("SELECT 1 FROM sqlite_schema WHERE name = 'zlayer_position'") !== undefined;
    const batchId = hasPosition ? `${file.get('SELECT batch_id FROM zlayer_position')}` : NO_BATCH_ID;
    return { path, batchId, pageCount: file.pageCount, checksums, problems: findProblems(file) };
  } finally {
    file.close();
  }
}

function findProblems(file: FileView): readonly string[] {
  const found = `${file.get('PRAGMA integrity_check')}`;
  const table = file.get('PRAGMA foreign_key_check');
  return [
    ...(found === 'ok' ? [] : [found]),
    ...(table === undefined ? [] : [`rows of ${table} refer to others that are not there`]),
  ];
}

/** The numbers of the pages in which two states differ. */
export function findDifferences(left: Inspection, right: Inspection): readonly number[] {
  const length = Math.max(left.pageCount, right.pageCount);
  const numbers = Array.from({ length }, (_, index) => index + 1);
  return numbers.filter((number) => left.checksums[number - 1] !== right.checksums[number - 1]);
}

/** How long to wait for a lock, ms. */
const BUSY_TIMEOUT_MS = 5000;

const READING = { ...nodeFs, openSync: (path: nodeFs.PathLike): number => nodeFs.openSync(path, 'r') };

export class FileView {
  readonly pageBytes: number;
  readonly pageCount: number;
  readonly #database: DatabaseSync;
  readonly #pages: PageReader;

  /** A connection that may write would make a checkpoint at its end, and with it a group final that may not be. */
  constructor(path: string) {
    this.#database = new DatabaseSync(path, { readOnly: true, timeout: BUSY_TIMEOUT_MS });
    if (this.get('PRAGMA journal_mode') !== 'wal') {
      throw new TypeError(`${path} is neither a node's nor a backup of one`);
    }
    this.pageBytes = Number(this.get('PRAGMA page_size'));
    // It makes the log and its index if they are not there.
    this.get('SELECT count(*) FROM sqlite_schema');
    const files = new OpenFiles(path, READING);
    const end = this.#hold(files);
    this.pageCount = end.pageCount > 0 ? end.pageCount : files.databaseBytes() / this.pageBytes;
    this.#pages = new PageReader(files, this.pageBytes);
    this.#pages.indexWal(0, end.frameCount);
  }

  /** The first value of the first row. */
  get(text: string): SQLOutputValue | undefined {
    return Object.values(this.#database.prepare(text).get() ?? {})[0];
  }

  readPage(pageNumber: number): Page {
    return this.#pages.readPage(pageNumber);
  }

  /** Lets the node make checkpoints again. */
  close(): void {
    this.#database.close();
  }

  /** Begins to read at the newest commit, and returns where that is. */
  #hold(files: OpenFiles): WalEnd {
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
