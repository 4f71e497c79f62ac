/**
 * Makes an existing database the beginning of a replicated one. Its pages travel in pieces, behind the end of the empty
 * database, where SQLite does not look. The last piece has the first pages: with it, all count at once.
 */
import { existsSync, rmSync } from 'node:fs';
import { DatabaseSync } from 'node:sqlite';
import type { Logger } from 'zlayer-consensus';
import { ENTRY_BYTES_MAX } from '../batch/large-batch.ts';
import { PAGE_BYTES } from '../file/database-file.ts';
import { ReplicaFile } from '../file/replica-file.ts';
import type { Page, PageCommit } from '../file/wal-format.ts';
import { movePosition, type NextPosition, NO_BATCH_ID } from '../replica/position.ts';
import type { AddPages } from '../replica/replica.ts';
import { sql } from '../sql/sql.ts';
import type { SqliteStateMachine } from '../state-machine/sqlite-state-machine.ts';
import { pause } from '../system/pause.ts';
import type { DatabaseNode } from '../thread/database-node.ts';
import { writeOffset } from './position-offset.ts';

export interface ImportOptions {
  /** The existing database. */
  readonly source: string;
  /** Where a copy of it may be kept for a while. */
  readonly copy: string;
  readonly signal: AbortSignal | undefined;
  readonly logger: Logger;
}

/** Such a piece fits into one entry of the log, and need not travel in parts. */
const CHUNK_PAGES: number = (3 * ENTRY_BYTES_MAX) / 4 / PAGE_BYTES;
/** How long other nodes wait for the next piece before they write. */
const HOLD_MS = 5000;
/** Between two looks whether another node has brought its file. */
const POLL_INTERVAL_MS = 100;
/** A day. */
const TIMEOUT_MS = 24 * 3600 * 1000;

const TABLE = sql`SELECT 1 FROM sqlite_schema WHERE name NOT LIKE 'zlayer^_%' ESCAPE '^'`;

/** Another node has written since the last piece. */
class InterruptedError extends Error {}

/**
 * Resolves when the database has tables: those of `source`, or others that it had before. A node that has no such file
 * waits for one that has.
 */
export async function importDatabase(
  node: DatabaseNode,
  state: SqliteStateMachine,
  { source, copy, signal, logger }: ImportOptions,
): Promise<void> {
  const options = { signal, timeoutMs: TIMEOUT_MS };
  // This node may have been killed while it sent the file, and another one have done that since.
  removeCopy(copy);
  let hasWarned = false;
  while (await node.read((view) => view.get(TABLE) === undefined, options)) {
    if (existsSync(source)) {
      await send(ImportedFile.copy(source, copy), (add) => state.addPages(add, HOLD_MS, options));
    } else {
      if (!hasWarned) {
        logger.warn(
          { from: source },
          `there is no ${source}: waiting for a node that has it; if none has, correct 'from'`,
        );
      }
      hasWarned = true;
      await pause(POLL_INTERVAL_MS);
    }
  }
}

async function send(file: ImportedFile, addPages: (add: AddPages) => Promise<void>): Promise<void> {
  let previousId: string | null = null;
  const addNext = async (add: AddPages): Promise<void> => {
    let batchId: string | null = null;
    await addPages((batch) => {
      const isNext =
        previousId === null ? batch.connection.get(TABLE) === undefined : previousId === batch.next.previousId;
      // Whoever wrote meanwhile may have used the pages that were sent.
      if (!isNext) {
        throw new InterruptedError();
      }
      const added = add(batch);
      batchId = added.batchId;
      return added;
    });
    previousId = batchId;
  };
  try {
    for (let first = 1; first <= file.pageCount; first += CHUNK_PAGES) {
      await addNext(({ batchId, usedPages, pageCount }) => {
        const pages = file.readPages(first, CHUNK_PAGES).filter(({ number }) => number > usedPages);
        return { batchId, pages, pageCount: Math.max(pageCount, ...pages.map(({ number }) => number)) };
      });
    }
    await addNext(({ next, usedPages }) => {
      const { batchId, changed } = file.finish({ ...next, holdMs: 0 });
      const others = changed.pages.filter(({ number }) => number > usedPages);
      const pages = [...file.readPages(1, usedPages), ...others];
      return { batchId, pages, pageCount: changed.pageCount };
    });
  } catch (error) {
    if (!(error instanceof InterruptedError)) {
      throw error;
    }
  } finally {
    file.remove();
  }
}

/** A copy of an existing database, in the shape in which nodes have theirs, from which its pages are taken. */

export class ImportedFile {
  readonly #file: ReplicaFile;
  readonly #path: string;

  private constructor(file: ReplicaFile, path: string) {
    this.#file = file;
    this.#path = path;
  }

  /**
   * Copies the database `source`, which may be in use, to `path`, where nothing must be that counts.
   * @throws TypeError when it has no tables, or its texts are not UTF-8; SQLite's error when it is no database
   */
  static copy(source: string, path: string): ImportedFile {
    removeCopy(path);
    const database = new DatabaseSync(source, { readOnly: true });
    try {
      const { encoding } = database.prepare('PRAGMA encoding').get() ?? {};
      if (encoding !== 'UTF-8') {
        throw new TypeError(`${source} has texts in ${encoding}: make them UTF-8 first`);
      }
      const table = database.prepare("SELECT 1 FROM sqlite_schema WHERE name NOT LIKE 'zlayer^_%' ESCAPE '^'").get();
      if (table === undefined) {
        throw new TypeError(`${source} has no tables`);
      }
      database.exec(`PRAGMA page_size = ${PAGE_BYTES}`);
      // For the copy. If the database has it already, this would write into it.
      if (database.prepare('PRAGMA auto_vacuum').get()?.['auto_vacuum'] === 0) {
        database.exec('PRAGMA auto_vacuum = incremental');
      }
      database.prepare('VACUUM INTO ?').run(path);
    } finally {
      database.close();
    }
    const file = ReplicaFile.open(path);
    const imported = new ImportedFile(file, path);
    try {
      file.write(writeOffset);
    } catch (error) {
      imported.remove();
      throw error;
    }
    file.confirm();
    // So that its last change is a small one.
    imported.finish({ previousId: NO_BATCH_ID, appliedBefore: new Uint8Array(0), holdMs: 0 });
    return imported;
  }

  get pageCount(): number {
    return this.#file.pageCount;
  }

  /** From `first` on, `count` at most. */
  readPages(first: number, count: number): readonly Page[] {
    const length = Math.max(0, Math.min(count, this.pageCount - first + 1));
    return Array.from({ length }, (_, index) => this.#file.readPage(first + index));
  }

  /** Gives the copy its place in the replicated log, and returns what that changed. */
  finish(next: NextPosition): { readonly batchId: string; readonly changed: PageCommit } {
    const { result: batchId, batch } = this.#file.write((writer) => movePosition(writer, next));
    if (batch === null) {
      throw new TypeError('a group without its position');
    }
    this.#file.confirm();
    return { batchId, changed: batch.written };
  }

  remove(): void {
    this.#file.close();
    removeCopy(this.#path);
  }
}

export function removeCopy(path: string): void {
  for (const end of ['', '-journal', '-wal', '-shm']) {
    rmSync(`${path}${end}`, { force: true });
  }
}
