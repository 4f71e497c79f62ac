/**
 * Makes an existing database the beginning of a replicated one. Its pages travel in pieces, behind the end of the empty
 * database, where SQLite does not look. The last piece has the first pages: with it, all count at once.
 */
import { existsSync } from 'node:fs';
import type { Logger } from 'zlayer-consensus';
import { PAGE_BYTES } from '../database-file.ts';
import { ENTRY_BYTES_MAX } from '../group/stored-group.ts';
import type { AddPages } from '../replica/replica.ts';
import { sql } from '../sql/sql.ts';
import type { SqliteStateMachine } from '../state-machine/sqlite-state-machine.ts';
import { pause } from '../system/pause.ts';
import type { DatabaseNode } from '../thread/database-node.ts';
import { ImportedFile, removeCopy } from './imported-file.ts';

export interface ImportOptions {
  /** The existing database. */
  readonly source: string;
  /** Where a copy of it may be kept for a while. */
  readonly copy: string;
  readonly signal: AbortSignal | undefined;
  readonly logger: Logger;
}

/** Such a piece fits into one entry of the log, and need not travel in parts. */
const PIECE_PAGES: number = (3 * ENTRY_BYTES_MAX) / 4 / PAGE_BYTES;
/** How long other nodes wait for the next piece before they write. */
const TURN_MS = 5000;
/** Between two looks whether another node has brought its file. */
const LOOK_MS = 100;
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
  let isTold = false;
  while (await node.read((view) => view.get(TABLE) === undefined, options)) {
    if (existsSync(source)) {
      await send(ImportedFile.copy(source, copy), (add) => state.addPages(add, TURN_MS, options));
    } else {
      if (!isTold) {
        logger.warn(
          { from: source },
          `there is no ${source}: waiting for a node that has it; if none has, correct 'from'`,
        );
      }
      isTold = true;
      await pause(LOOK_MS);
    }
  }
}

async function send(file: ImportedFile, addPages: (add: AddPages) => Promise<void>): Promise<void> {
  let previousId: string | null = null;
  const addNext = async (add: AddPages): Promise<void> => {
    let groupId: string | null = null;
    await addPages((group) => {
      const isNext =
        previousId === null ? group.connection.get(TABLE) === undefined : previousId === group.next.previousId;
      // Whoever wrote meanwhile may have used the pages that were sent.
      if (!isNext) {
        throw new InterruptedError();
      }
      const added = add(group);
      groupId = added.groupId;
      return added;
    });
    previousId = groupId;
  };
  try {
    for (let first = 1; first <= file.pageCount; first += PIECE_PAGES) {
      await addNext(({ groupId, usedPages, pageCount }) => {
        const pages = file.readPages(first, PIECE_PAGES).filter(({ number }) => number > usedPages);
        return { groupId, pages, pageCount: Math.max(pageCount, ...pages.map(({ number }) => number)) };
      });
    }
    await addNext(({ next, usedPages }) => {
      const { groupId, changed } = file.finish({ ...next, turnMs: 0 });
      const others = changed.pages.filter(({ number }) => number > usedPages);
      const pages = [...file.readPages(1, usedPages), ...others];
      return { groupId, pages, pageCount: changed.pageCount };
    });
  } catch (error) {
    if (!(error instanceof InterruptedError)) {
      throw error;
    }
  } finally {
    file.remove();
  }
}
