/**
 * Writes the backup during one term. The leader continues the newest generation in the store if its log has the entries
 * that follow it. Otherwise it begins a new one, and the followers store those entries if they still have them. Nothing
 * is queued: after a failure, the entries are read from the log again.
 */
import { promisify } from 'node:util';
import { constants, gzip } from 'node:zlib';
import { type Logger, StorageError } from 'zlayer-consensus';
import { readOffset } from '../import/position-offset.ts';
import type { SqliteStateMachine } from '../state-machine/sqlite-state-machine.ts';
import { nowMs, pause } from '../system/pause.ts';
import { randomId } from '../system/random-id.ts';
import { deleteBefore, type Generation, readGenerations } from './catalog.ts';
import { type Point, partKey, putObject, segmentKey, snapshotKey } from './format.ts';
import type { BackupStatus, Leadership, RemoteLogSource } from './log-source.ts';
import type { BackupConfig } from './options.ts';

const PART_BYTES = 4 * 1024 * 1024;
/** The pause between attempts to store a snapshot, or to fill a gap, doubles up to this. */
const RETRY_MAX_MS = 60_000;

const compress = promisify(gzip);

export interface UploaderDeps {
  readonly config: BackupConfig;
  readonly log: RemoteLogSource;
  readonly state: SqliteStateMachine;
  readonly logger: Logger;
}

/** The generation that is being written. */
interface Cursor {
  readonly generation: string;
  /** Where the next segment begins. Null until the first snapshot has been opened. */
  point: Point | null;
  /** The log time of the newest complete snapshot; null if there is none. */
  snapshotTimeMs: number | null;
}

export class Uploader {
  readonly #deps: UploaderDeps;
  readonly leadership: Leadership;
  readonly #stopping = new AbortController();
  readonly #finishing = new AbortController();
  /** Resolves after `stop` or `finish`, once no call to the store is in progress. Never rejects. */
  readonly ended: Promise<void>;
  #cursor: Cursor | null = null;
  /** Null unless a snapshot is being written, or is waiting to be retried. */
  #snapshotting: Promise<void> | null = null;
  #completeAtMs = nowMs();
  readonly #problems = new Map<'log' | 'snapshot', string>();

  /** Begins once `previous` has resolved, so that calls to a store that hangs do not accumulate. */
  constructor(deps: UploaderDeps, leadership: Leadership, previous: Promise<void>) {
    this.#deps = deps;
    this.leadership = leadership;
    this.ended = previous.then(() => (leadership.isLeader ? this.#lead() : this.#follow()));
  }

  get status(): BackupStatus {
    const [problem = null] = this.#problems.values();
    return { lagMs: nowMs() - this.#completeAtMs, problem };
  }

  /** Makes one more attempt to store what has been applied, and then ends. */
  finish(): void {
    this.#finishing.abort();
  }

  stop(): void {
    this.#stopping.abort();
    this.#finishing.abort();
  }

  async #lead(): Promise<void> {
    for (let isLast = false; !isLast && !this.#stopping.signal.aborted; ) {
      const startMs = nowMs();
      isLast = this.#finishing.signal.aborted;
      await this.#attempt('log', () => this.#storeLog());
      await this.#pause(startMs + this.#deps.config.intervalMs - nowMs());
    }
    // Wait for a snapshot only if it is the generation's first, without which its segments cannot be restored.
    if (this.#cursor?.snapshotTimeMs !== null) {
      this.stop();
    }
    await this.#snapshotting;
  }

  async #follow(): Promise<void> {
    let isDone = false;
    for (let retryMs = this.#deps.config.intervalMs; !isDone && !this.#finishing.signal.aborted; ) {
      await this.#pause(retryMs);
      await this.#attempt('log', async () => {
        isDone = await this.#fillGaps();
      });
      retryMs = Math.min(2 * retryMs, RETRY_MAX_MS);
    }
  }

  /**
   * Stores the entries that are missing between generations. A leader lacks them if it has recently copied the database
   * from another node. Resolves with false if it must be called again.
   */
  async #fillGaps(): Promise<boolean> {
    const { config, log } = this.#deps;
    const generations = await this.#readGenerations();
    // Until the leader has stored something, it may still begin a new generation.
    let isDone = (generations.at(-1)?.end.term ?? 0) >= this.leadership.term;
    for (const [at, { name, logEnd }] of generations.entries()) {
      const untilIndex = generations[at + 1]?.oldest.point.index ?? 0;
      for (let after = logEnd; after.index < untilIndex; ) {
        const read = await log.read(after);
        if (read.type !== 'segment') {
          isDone &&= read.type === 'unavailable';
          break;
        }
        const key = segmentKey({ generation: name, afterIndex: after.index, point: read.point });
        await putObject(config.store, key, read.body, this.#stopping.signal);
        after = read.point;
      }
    }
    return isDone;
  }

  async #readGenerations(): Promise<readonly Generation[]> {
    const { signal } = this.#stopping;
    signal.throwIfAborted();
    return await readGenerations({ store: this.#deps.config.store, clusterId: this.leadership.clusterId, signal });
  }

  async #storeLog(): Promise<void> {
    const { config, log, logger } = this.#deps;
    this.#cursor ??= await this.#findCursor();
    const cursor = this.#cursor;
    for (let hasMore = true; hasMore && cursor.point !== null; ) {
      const startMs = nowMs();
      const read = await log.read(cursor.point);
      if (read.type === 'unavailable') {
        const time = new Date(cursor.point.timeMs).toISOString();
        const what = `the log no longer has the entries that follow the backup, which ends at ${time}`;
        const effect = 'the times from then until the next snapshot cannot be restored';
        logger.warn({}, `${what}: unless another node has them, ${effect}`);
        this.#cursor = this.#newCursor();
        break;
      }
      if (read.type === 'segment') {
        const key = segmentKey({ generation: cursor.generation, afterIndex: cursor.point.index, point: read.point });
        await putObject(config.store, key, read.body, this.#stopping.signal);
        cursor.point = read.point;
      }
      hasMore = read.type === 'segment' && read.hasMore;
      if (!hasMore && cursor.snapshotTimeMs !== null) {
        this.#completeAtMs = startMs;
      }
      this.#startSnapshotIfDue(cursor);
    }
    this.#startSnapshotIfDue(this.#cursor);
  }

  async #findCursor(): Promise<Cursor> {
    const { term } = this.leadership;
    const last = (await this.#readGenerations()).at(-1);
    if (last === undefined) {
      return this.#newCursor();
    }
    if (last.end.term > term) {
      throw new StorageError(`the store has been written by the leader of term ${last.end.term}, and this is ${term}`);
    }
    return { generation: last.name, point: last.logEnd, snapshotTimeMs: last.newest.point.timeMs };
  }

  #newCursor(): Cursor {
    return { generation: `${this.leadership.clusterId}/${randomId(8)}`, point: null, snapshotTimeMs: null };
  }

  #isSnapshotDue({ point, snapshotTimeMs }: Cursor): boolean {
    return snapshotTimeMs === null || (point?.timeMs ?? 0) - snapshotTimeMs >= this.#deps.config.snapshotIntervalMs;
  }

  /** Runs in the background. Call it only after the store has responded, so that an outage starts no snapshot. */
  #startSnapshotIfDue(cursor: Cursor): void {
    if (this.#isSnapshotDue(cursor)) {
      this.#snapshotting ??= this.#snapshotAndExpire(cursor).finally(() => {
        this.#snapshotting = null;
      });
    }
  }

  async #snapshotAndExpire(cursor: Cursor): Promise<void> {
    const { store, intervalMs, retentionMs } = this.#deps.config;
    let timeMs: number | null = null;
    const run = async (): Promise<void> => {
      timeMs ??= await this.#storeSnapshot(cursor);
      cursor.snapshotTimeMs = timeMs;
      await deleteBefore({ store, ...this.leadership, signal: this.#stopping.signal }, timeMs - retentionMs);
    };
    for (let retryMs = intervalMs; !(await this.#attempt('snapshot', run)); ) {
      await this.#pause(retryMs);
      retryMs = Math.min(2 * retryMs, RETRY_MAX_MS);
      // A store that refuses to delete must not prevent the next snapshot.
      const isSuperseded = cursor !== this.#cursor || (timeMs !== null && this.#isSnapshotDue(cursor));
      if (isSuperseded || this.#finishing.signal.aborted) {
        return;
      }
    }
  }

  /** Resolves with the snapshot's log time. */
  async #storeSnapshot(cursor: Cursor): Promise<number> {
    const { config, state } = this.#deps;
    const { signal } = this.#stopping;
    signal.throwIfAborted();
    if (state.condition !== 'valid') {
      throw new StorageError(`the database file of this node is ${state.condition}`);
    }
    const offset = readOffset(state.connection);
    const opened = await state.snapshot();
    // An open snapshot keeps the node from replacing its file, so it must not wait for a store that hangs.
    const close = (): void => void opened.close();
    signal.addEventListener('abort', close);
    try {
      const point = { ...opened.applied.lastApplied, timeMs: opened.applied.lastTimeMs };
      const snapshot = { generation: cursor.generation, point, id: randomId(8), offset, partCount: 0, sizeBytes: 0 };
      cursor.point ??= point;
      for await (const part of joinChunks(opened.chunks())) {
        const body = await compress(part, { level: constants.Z_BEST_SPEED });
        await putObject(config.store, partKey(snapshot, snapshot.partCount), body, signal);
        snapshot.partCount += 1;
        snapshot.sizeBytes += part.byteLength;
      }
      await putObject(config.store, snapshotKey(snapshot), new Uint8Array(0), signal);
      return point.timeMs;
    } finally {
      signal.removeEventListener('abort', close);
      await opened.close();
    }
  }

  /** Resolves with true if `run` succeeded. A failure is part of `status` until the next success. */
  async #attempt(kind: 'log' | 'snapshot', run: () => Promise<void>): Promise<boolean> {
    try {
      await run();
      this.#problems.delete(kind);
      return true;
    } catch (error) {
      if (!this.#stopping.signal.aborted) {
        this.#problems.set(kind, String(error));
      }
      return false;
    }
  }

  /** Ends early after `finish` or `stop`, which is the only way in which `pause` rejects. */
  #pause(durationMs: number): Promise<void> {
    return pause(Math.max(0, durationMs), this.#finishing.signal).catch(() => undefined);
  }
}

async function* joinChunks(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void> {
  const pending: Uint8Array[] = [];
  for await (const chunk of chunks) {
    pending.push(chunk);
    if (pending.reduce((sum, { byteLength }) => sum + byteLength, 0) >= PART_BYTES) {
      yield Buffer.concat(pending.splice(0));
    }
  }
  if (pending.length > 0) {
    yield Buffer.concat(pending);
  }
}
