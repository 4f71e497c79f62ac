/** Takes snapshots of an on-disk state, and restores them into a new environment. */

import type { Transaction } from 'lmdb';
import { ConsensusError, type LogIndex, SnapshotError } from 'zlayer-consensus';
import type { AppliedState, SnapshotMeta, StateSnapshot } from 'zlayer-consensus/ports';
import { backgroundTimers } from 'zlayer-consensus/toolkit';
import { firstUnwrittenKey } from '../disk/sliced-write.ts';
import type { StateEnvironment } from '../disk/state-environment.ts';
import { addRows, checkTotal, NO_ROWS, sumsOf } from '../rows/row-sums.ts';
import type { Row, RowChange } from '../rows/sorted-changes.ts';
import { ALL_ROWS, type RowKey, type RowRange } from '../rows/state-key.ts';
import {
  corruptSnapshot,
  decodeFrames,
  encodeFrame,
  FRAME_BYTES,
  frameBytesOf,
  LMDB_STATE_CODEC_ID,
  type SnapshotFrame,
} from './snapshot-format.ts';

/** The maximum size of an output chunk. */
const CHUNK_BYTES = 4 * FRAME_BYTES;

interface ViewListener {
  onReleased(): void;
  /** Called if the view finds the stored rows corrupt. */
  onCorruption(error: ConsensusError): void;
}

/**
 * A snapshot that streams from an LMDB read transaction while writes continue. LMDB does not reuse freed pages while
 * the view is open, so the file grows by everything that is written meanwhile. Close the view as soon as possible.
 */
export class StateView implements StateSnapshot {
  readonly applied: AppliedState;
  readonly codecId: string = LMDB_STATE_CODEC_ID;
  readonly #environment: StateEnvironment;
  readonly #listener: ViewListener;
  #pinned: Transaction | null;
  #isStarted = false;

  constructor(environment: StateEnvironment, listener: ViewListener) {
    const pinned = environment.pin();
    try {
      this.applied = environment.applied(pinned);
      // The store opens a view when a write has just ended, and the next one needs a commit before it can store a mark.
      if (firstUnwrittenKey(environment, pinned) !== null) {
        throw new SnapshotError('the state is being written');
      }
    } catch (error) {
      pinned.done();
      throw error;
    }
    this.#environment = environment;
    this.#listener = listener;
    this.#pinned = pinned;
  }

  /**
   * @throws CorruptionError if a row on disk is corrupt, or the rows do not have the stored checksum
   * @throws SnapshotError if the view or the state machine was closed
   */
  async *chunks(): AsyncGenerator<Uint8Array, void> {
    this.#checkOpen();
    if (this.#isStarted) {
      throw new SnapshotError('the bytes of a state snapshot can be read only once');
    }
    this.#isStarted = true;
    try {
      yield* this.#frames();
    } catch (error) {
      if (ConsensusError.is(error) && error.code === 'CORRUPTION') {
        this.#listener.onCorruption(error);
      }
      throw error;
    }
  }

  /**
   * Yields the encoded frames. The end frame is sent only after the rows have matched the stored checksum, so a
   * snapshot of a corrupt state is incomplete and cannot be restored.
   */
  async *#frames(): AsyncGenerator<Uint8Array, void> {
    yield encodeFrame({ type: 'header', index: this.applied.lastApplied.index, timeMs: this.applied.lastTimeMs });
    let rowCount = 0;
    let sum = NO_ROWS;
    for (const rows of this.#pages()) {
      rowCount += rows.length;
      sum = addRows(sum, rows);
      yield* chunksOf(encodeFrame({ type: 'rows', rows }));
      // Yield to the event loop, because the consumer may never wait for I/O itself.
      await new Promise<void>((resolve) => backgroundTimers.scheduleImmediate(resolve));
    }
    checkTotal(sum, this.#environment.sums(this.#checkOpen()).total, this.#environment.path);
    yield encodeFrame({ type: 'end', rowCount });
  }

  async close(): Promise<void> {
    this.invalidate();
  }

  /** Ends the read transaction immediately. Idempotent. */
  invalidate(): void {
    const pinned = this.#pinned;
    if (pinned === null) {
      return;
    }
    this.#pinned = null;
    pinned.done();
    this.#listener.onReleased();
  }

  /** Yields all rows, in groups that fill one frame. */
  *#pages(): Generator<readonly Row[], void> {
    let range: RowRange = ALL_ROWS;
    for (;;) {
      // No cursor stays open between two groups.
      const rows = firstRows(this.#environment.rows(range, this.#checkOpen()));
      const last = rows.at(-1);
      if (last === undefined) {
        return;
      }
      range = { ...range, from: last[0], isAfterFrom: true };
      yield rows;
    }
  }

  #checkOpen(): Transaction {
    if (this.#pinned === null) {
      throw new SnapshotError('the state snapshot is closed');
    }
    return this.#pinned;
  }
}

/**
 * Takes the rows that fill one frame, and closes the source. That many rows can be read and hashed in a few
 * milliseconds.
 */
export function firstRows<Change extends RowChange>(source: Iterable<Change>): readonly Change[] {
  const rows: Change[] = [];
  let sizeBytes = 0;
  for (const row of source) {
    rows.push(row);
    sizeBytes += frameBytesOf(row);
    if (sizeBytes >= FRAME_BYTES) {
      break;
    }
  }
  return rows;
}

function* chunksOf(bytes: Uint8Array): Generator<Uint8Array, void> {
  for (let start = 0; start < bytes.byteLength; start += CHUNK_BYTES) {
    yield bytes.subarray(start, start + CHUNK_BYTES);
  }
}

/**
 * Rows are stored in batches of this size: large enough to amortize a commit, small enough not to block the event loop.
 */
const BATCH_BYTES = 256 * 1024;

type RestoreTarget = Pick<StateEnvironment, 'append' | 'write'>;

interface RestoreSource {
  readonly meta: Pick<SnapshotMeta, 'lastLogId' | 'lastTimeMs' | 'membership'>;
  readonly chunks: AsyncIterable<Uint8Array>;
  /** Throws if the restore should be aborted. */
  readonly check: () => void;
}

/**
 * Loads a snapshot into an empty environment, which the caller must sync afterwards. If `environment` is `null`, only
 * verifies the snapshot.
 * @throws SnapshotError if the data is corrupt, incomplete or unreadable, or belongs to another snapshot
 */
export async function restoreState(environment: RestoreTarget | null, source: RestoreSource): Promise<void> {
  const { meta, chunks, check } = source;
  const applied = { lastApplied: meta.lastLogId, lastTimeMs: meta.lastTimeMs, membership: meta.membership };
  const loader = new RowLoader(environment, applied);
  try {
    for await (const frame of decodeFrames(readable(chunks))) {
      check();
      await loader.take(frame);
    }
    await loader.finish();
  } finally {
    await Promise.allSettled([loader.appending]);
  }
}

/** Checks the order of frames and rows, and stores the rows. */
class RowLoader {
  /** The batch that is being committed, while the next one is decoded. */
  appending: Promise<void> | null = null;
  readonly #environment: RestoreTarget | null;
  readonly #applied: AppliedState;
  #stage: 'header' | 'rows' | 'ended' = 'header';
  #batch: Row[] = [];
  #batchBytes = 0;
  #rowCount = 0;
  #sum = NO_ROWS;
  #lastKey: RowKey = ALL_ROWS.from;

  constructor(environment: RestoreTarget | null, applied: AppliedState) {
    this.#environment = environment;
    this.#applied = applied;
  }

  async take(frame: SnapshotFrame): Promise<void> {
    if (frame.type === 'header' && this.#stage === 'header') {
      this.#checkHeader(frame);
      this.#stage = 'rows';
    } else if (frame.type === 'rows' && this.#stage === 'rows') {
      for (const row of frame.rows) {
        this.#add(row);
      }
      if (this.#batchBytes >= BATCH_BYTES) {
        await this.#store();
      }
    } else if (frame.type === 'end' && this.#stage === 'rows') {
      if (frame.rowCount !== this.#rowCount) {
        throw corruptSnapshot(`it has ${this.#rowCount} rows, but should have ${frame.rowCount}`);
      }
      this.#stage = 'ended';
    } else {
      throw corruptSnapshot(`unexpected '${frame.type}' frame at stage '${this.#stage}'`);
    }
  }

  async finish(): Promise<void> {
    if (this.#stage !== 'ended') {
      throw corruptSnapshot('it is truncated');
    }
    await this.#store();
    await this.appending;
    await this.#environment?.write([], this.#applied, sumsOf(this.#sum));
  }

  /** Checks that the data belongs to the snapshot that the metadata describes. */
  #checkHeader({ index, timeMs }: { readonly index: LogIndex; readonly timeMs: number }): void {
    const { lastApplied, lastTimeMs } = this.#applied;
    if (index !== lastApplied.index || timeMs !== lastTimeMs) {
      throw new SnapshotError(`the data does not belong to the snapshot at ${lastApplied.term}:${lastApplied.index}`);
    }
  }

  #add(row: Row): void {
    const [key] = row;
    if (key <= this.#lastKey || key >= ALL_ROWS.to) {
      throw corruptSnapshot('its rows are not in order');
    }
    this.#lastKey = key;
    this.#rowCount += 1;
    this.#batch.push(row);
    this.#batchBytes += frameBytesOf(row);
  }

  async #store(): Promise<void> {
    const rows = this.#batch;
    this.#batch = [];
    this.#batchBytes = 0;
    if (this.#environment !== null) {
      this.#sum = addRows(this.#sum, rows);
      await this.appending;
      this.appending = this.#environment.append(rows);
      // Avoid an unhandled rejection. A failure is thrown when the next `#store` or `finish` awaits this promise.
      this.appending.catch(() => undefined);
    }
  }
}

/** Reports a failure of the source as a `SnapshotError`, so that it is not mistaken for a failure of the state. */
async function* readable(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void> {
  try {
    yield* chunks;
  } catch (error) {
    throw ConsensusError.is(error) ? error : new SnapshotError('the snapshot could not be read', error);
  }
}
