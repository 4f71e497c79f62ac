/**
 * A node's database file as another process sees it, page by page, at one moment: the node may go on meanwhile. Not for a
 * process with a node of its own, as the descriptors stay open.
 */
import * as nodeFs from 'node:fs';
import { DatabaseSync, type SQLOutputValue } from 'node:sqlite';
import { OpenFiles } from '../open-files.ts';
import { PageReader } from '../page-reader.ts';
import { hasSameContent, type WalEnd } from '../wal/index-header.ts';
import type { Page } from '../wal/wal-format.ts';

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
    this.#pages.noteLog(0, end.frameCount);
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
