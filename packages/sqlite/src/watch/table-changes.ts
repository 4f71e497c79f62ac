/**
 * Which tables have changed, and when: for each table the newest position of the log that changed it. So whoever asks late
 * is told once of many changes, and nothing piles up.
 */
import type { LogIndex } from 'zlayer-consensus';
import { whenAborted } from 'zlayer-consensus/internal';
import { positionOf, readOffset } from '../import/position-offset.ts';
import type { Connection } from '../sql/connection.ts';
import { sql } from '../sql/sql.ts';
import { findRoots, type Pages } from './page-owners.ts';

export interface TableChange {
  /** Of those that are watched. */
  readonly tables: readonly string[];
  /** All changes up to this `Database.position` were reported. Pass `{ from: position }` to resume, on any node. */
  readonly position: LogIndex;
}

export interface WatchOptions {
  /** Tell what changed after this position. Default: what changes from now on. */
  readonly from?: LogIndex | undefined;
  readonly signal?: AbortSignal | undefined;
}

/** A group that was applied. */
export interface AppliedBatch {
  readonly index: LogIndex;
  readonly pageNumbers: readonly number[];
}

export interface WatchedFile extends Pages {
  readonly connection: Connection;
}

interface Watcher extends IdleWatcher {
  hasLeft: boolean;
}

/** Changes are noted for so many entries of the log after the last watcher has left: it may come back with `from`. */
export const UNWATCHED_ENTRIES_MAX = 10_000;

const TABLES = sql`SELECT tbl_name AS name, rootpage AS root FROM sqlite_schema WHERE rootpage > 0`;
/** In the first page: a number that changes with the schema. */
const SCHEMA_VERSION_AT = 40;

export class TableChanges {
  #position: LogIndex;
  /** What changed up to here is not known: it may have been every table. */
  #allChangedAt: LogIndex;
  #schemaVersion = 0;
  /** It changes only with the schema. */
  #offset = 0;
  #tableOfRoot: ReadonlyMap<unknown, string> = new Map();
  readonly #changedAt = new Map<string, LogIndex>();
  readonly #idleWatchers = new IdleWatchers();
  /** Also those that are not waiting: they are not held, since their callers may drop them. */
  #watcherCount = 0;
  #lastLeftAt: LogIndex;
  #ended: { readonly failure: Error | null } | null = null;

  constructor(file: WatchedFile, index: LogIndex) {
    this.#readSchema(file);
    const position = positionOf(index, this.#offset);
    this.#position = position;
    this.#allChangedAt = position;
    this.#lastLeftAt = position;
  }

  /** Has nobody watched for so long that changes need not be noted any more? */
  get isAbandoned(): boolean {
    return this.#watcherCount === 0 && this.#position - this.#lastLeftAt > UNWATCHED_ENTRIES_MAX;
  }

  /** To be called with each group, when `file` has it. */
  record(file: WatchedFile, { index, pageNumbers }: AppliedBatch): void {
    if (readSchemaVersion(file) !== this.#schemaVersion) {
      this.recordAll(file, index);
      return;
    }
    const position = positionOf(index, this.#offset);
    for (const root of findRoots(file, pageNumbers)) {
      const table = this.#tableOfRoot.get(root);
      if (table !== undefined) {
        this.#changedAt.set(table, position);
        this.#idleWatchers.wakeFor(table);
      }
    }
    this.#position = position;
  }

  /** To be called when the file was replaced. A new schema also counts as a change of all tables. */
  recordAll(file: WatchedFile, index: LogIndex): void {
    this.#readSchema(file);
    const position = positionOf(index, this.#offset);
    this.#allChangedAt = position;
    this.#changedAt.clear();
    this.#position = position;
    this.#idleWatchers.wakeAll();
  }

  /** Ends with the node, and throws the reason of the signal. Throws a TypeError at once for what is no table. */
  watch(tables: readonly string[], { from = this.#position, signal }: WatchOptions): AsyncGenerator<TableChange, void> {
    const known = new Set(this.#tableOfRoot.values());
    const unknown = tables.find((table) => !known.has(table));
    if (unknown !== undefined) {
      throw new TypeError(`there is no table ${unknown} that could be watched`);
    }
    const watcher = { tables: [...tables], signal, hasLeft: false };
    this.#watcherCount += 1;
    return withEndCallback(this.#follow(watcher, from), () => this.#leave(watcher));
  }

  /** Ends all watches, which throw `failure` if there is one. Only the first call counts. */
  end(failure: Error | null): void {
    this.#ended ??= { failure };
    this.#idleWatchers.wakeAll();
  }

  async *#follow(watcher: Watcher, from: LogIndex): AsyncGenerator<TableChange, void> {
    const { tables, signal } = watcher;
    try {
      for (let reported = from; this.#ended === null && !watcher.hasLeft; ) {
        signal?.throwIfAborted();
        const changed = tables.filter(
          (table) => Math.max(this.#allChangedAt, this.#changedAt.get(table) ?? 0) > reported,
        );
        reported = Math.max(reported, this.#position);
        if (changed.length > 0) {
          yield { tables: changed, position: reported };
        } else {
          await this.#idleWatchers.wait(watcher);
        }
      }
      if (this.#ended?.failure && !watcher.hasLeft) {
        throw this.#ended.failure;
      }
    } finally {
      this.#leave(watcher);
    }
  }

  #leave(watcher: Watcher): void {
    if (watcher.hasLeft) {
      return;
    }
    watcher.hasLeft = true;
    this.#watcherCount -= 1;
    this.#lastLeftAt = this.#position;
    this.#idleWatchers.wake(watcher);
  }

  #readSchema(file: WatchedFile): void {
    this.#schemaVersion = readSchemaVersion(file);
    this.#offset = readOffset(file.connection);
    // Casts: these are the columns of TABLES.
    const rows = file.connection.all(TABLES) as readonly { readonly name: string; readonly root: number }[];
    this.#tableOfRoot = new Map(rows.map(({ name, root }) => [root, name]));
  }
}

/** A generator itself hears of `return` and `throw` only at its next `yield`, and not at all before the first `next`. */
function withEndCallback<T>(generator: AsyncGenerator<T, void>, onEnd: () => void): AsyncGenerator<T, void> {
  for (const name of ['return', 'throw'] as const) {
    const end = generator[name].bind(generator);
    generator[name] = (value: undefined) => {
      onEnd();
      return end(value);
    };
  }
  return generator;
}

function readSchemaVersion(file: Pages): number {
  const { buffer, byteOffset } = file.readPage(1).bytes;
  return new DataView(buffer, byteOffset).getUint32(SCHEMA_VERSION_AT);
}

/** Watchers that wait for a change, by their tables: a write costs nothing for those that it does not concern. */

export interface IdleWatcher {
  readonly tables: readonly string[];
  readonly signal: AbortSignal | undefined;
}

export class IdleWatchers {
  readonly #wakers = new Map<IdleWatcher, () => void>();
  readonly #ofTable = new Map<string, Set<IdleWatcher>>();

  /** Resolves when it is woken, or its signal aborts. */
  wait(watcher: IdleWatcher): Promise<void> {
    const { tables, signal } = watcher;
    for (const table of tables) {
      this.#ofTable.set(table, (this.#ofTable.get(table) ?? new Set()).add(watcher));
    }
    const stopListening = signal && whenAborted(signal, () => this.wake(watcher));
    return new Promise((resolve) => {
      this.#wakers.set(watcher, () => {
        stopListening?.();
        resolve();
      });
    });
  }

  /** Does nothing for one that is awake. */
  wake(watcher: IdleWatcher): void {
    this.#wakers.get(watcher)?.();
    this.#wakers.delete(watcher);
    for (const table of watcher.tables) {
      this.#ofTable.get(table)?.delete(watcher);
    }
  }

  wakeFor(table: string): void {
    for (const watcher of this.#ofTable.get(table) ?? []) {
      this.wake(watcher);
    }
  }

  wakeAll(): void {
    for (const watcher of this.#wakers.keys()) {
      this.wake(watcher);
    }
    // Tables may be gone.
    this.#ofTable.clear();
  }
}
