/** A consistent view of a state on disk, as the bytes of a snapshot. */
import type { Transaction } from 'lmdb';
import {
  type AppliedState,
  ConsensusError,
  type ContentChecksum,
  type LogIndex,
  SnapshotError,
  type SnapshotMeta,
  type StateSnapshot,
} from 'zlayer-consensus';
import { backgroundTimers, crcOf, hex } from 'zlayer-consensus/internal';
import {
  corruptSnapshot,
  decodeFrames,
  encodeFrame,
  FRAME_BYTES,
  frameBytesOf,
  LMDB_STATE_CODEC_ID,
  rowBytesOf,
  type SnapshotFrame,
} from './snapshot-format.ts';
import type { Row } from './sorted-changes.ts';
import type { StateEnvironment } from './state-environment.ts';
import { ALL_ROWS, type RowKey, type RowRange } from './state-key.ts';

/** Chunks are at most this long. */
const CHUNK_BYTES = 4 * FRAME_BYTES;

/**
 * What was written when the view was made, while writing goes on. As long as it is open, LMDB uses no space again that
 * is given up, so the file grows by what is written meanwhile: read it to its end, or close it.
 */
export class StateView implements StateSnapshot {
  readonly applied: AppliedState;
  readonly codecId: string = LMDB_STATE_CODEC_ID;
  readonly #environment: StateEnvironment;
  readonly #onReleased: () => void;
  #pinned: Transaction | null;
  #isStarted = false;
  /** Of all rows that were read, as if they were in one frame. */
  #rowsCrc = 0;

  constructor(environment: StateEnvironment, onReleased: () => void) {
    const pinned = environment.pin();
    try {
      this.applied = environment.applied(pinned);
    } catch (error) {
      pinned.done();
      throw error;
    }
    this.#environment = environment;
    this.#onReleased = onReleased;
    this.#pinned = pinned;
  }

  /**
   * @throws CorruptionError when a row is corrupt on the disk
   * @throws SnapshotError when the view was closed, or the state machine was
   */
  async *chunks(): AsyncGenerator<Uint8Array, void> {
    this.#checkOpen();
    if (this.#isStarted) {
      throw new SnapshotError('the bytes of a state snapshot can be read only once');
    }
    this.#isStarted = true;
    yield encodeFrame({ type: 'header', index: this.applied.lastApplied.index, timeMs: this.applied.lastTimeMs });
    let rowCount = 0;
    let range: RowRange = ALL_ROWS;
    for (;;) {
      const rows = this.#nextRows(range);
      const last = rows.at(-1);
      if (last === undefined) {
        break;
      }
      rowCount += rows.length;
      range = { ...range, from: last[0], isAfterFrom: true };
      const frame = encodeFrame({ type: 'rows', rows });
      this.#rowsCrc = crcOf([rowBytesOf(frame)], this.#rowsCrc);
      yield* chunksOf(frame);
      // The reader of the chunks may never wait for anything.
      await new Promise<void>((resolve) => backgroundTimers.scheduleImmediate(resolve));
    }
    yield encodeFrame({ type: 'end', rowCount });
  }

  checksum(): ContentChecksum {
    return { method: this.codecId, value: hex(this.#rowsCrc) };
  }

  async close(): Promise<void> {
    this.invalidate();
  }

  /** Lets go of the view at once. Safe to call twice. */
  invalidate(): void {
    const pinned = this.#pinned;
    if (pinned === null) {
      return;
    }
    this.#pinned = null;
    pinned.done();
    this.#onReleased();
  }

  /** As many rows as a frame takes. No cursor is left open in between. */
  #nextRows(range: RowRange): readonly Row[] {
    const rows: Row[] = [];
    let sizeBytes = 0;
    for (const row of this.#environment.rows(range, this.#checkOpen())) {
      rows.push(row);
      sizeBytes += frameBytesOf(row);
      if (sizeBytes >= FRAME_BYTES) {
        break;
      }
    }
    return rows;
  }

  #checkOpen(): Transaction {
    if (this.#pinned === null) {
      throw new SnapshotError('the state snapshot is closed');
    }
    return this.#pinned;
  }
}

/** What `StateView.checksum` was for these bytes. */
export async function checksumOfRows(chunks: AsyncIterable<Uint8Array>): Promise<ContentChecksum> {
  let crc = 0;
  for await (const frame of decodeFrames(chunks)) {
    crc = frame.type === 'rows' ? crcOf([rowBytesOf(encodeFrame(frame))], crc) : crc;
  }
  return { method: LMDB_STATE_CODEC_ID, value: hex(crc) };
}

function* chunksOf(bytes: Uint8Array): Generator<Uint8Array, void> {
  for (let start = 0; start < bytes.byteLength; start += CHUNK_BYTES) {
    yield bytes.subarray(start, start + CHUNK_BYTES);
  }
}

/** Rows are stored in groups of this size: not so large that the event loop waits long, nor so small that each waits. */
const BATCH_BYTES = 256 * 1024;

type RestoreTarget = Pick<StateEnvironment, 'append' | 'write'>;

/** For a snapshot that is only looked at. */
export const DISCARD_TARGET: RestoreTarget = Object.freeze({
  append: async () => undefined,
  write: async () => undefined,
});

interface RestoreSource {
  readonly meta: SnapshotMeta;
  readonly chunks: AsyncIterable<Uint8Array>;
  /** Throws when the restore is to be given up. */
  readonly check: () => void;
}

/**
 * Nothing is durable yet when it resolves.
 * @throws SnapshotError when the bytes are corrupt, incomplete, or of another snapshot, or can't be read
 */
export async function restoreState(environment: RestoreTarget, source: RestoreSource): Promise<void> {
  const { meta, chunks, check } = source;
  const applied = { lastApplied: meta.lastLogId, lastTimeMs: meta.lastTimeMs, membership: meta.membership };
  const loader = new RowLoader(environment, applied);
  for await (const frame of decodeFrames(readable(chunks))) {
    check();
    await loader.take(frame);
  }
  await loader.finish();
}

/** Checks the order of frames and rows, and stores the rows. */
class RowLoader {
  readonly #environment: RestoreTarget;
  readonly #applied: AppliedState;
  #stage: 'header' | 'rows' | 'ended' = 'header';
  #batch: Row[] = [];
  #batchBytes = 0;
  #rowCount = 0;
  #lastKey: RowKey = ALL_ROWS.from;

  constructor(environment: RestoreTarget, applied: AppliedState) {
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
      throw corruptSnapshot(`a frame of type '${frame.type}' at stage '${this.#stage}'`);
    }
  }

  async finish(): Promise<void> {
    if (this.#stage !== 'ended') {
      throw corruptSnapshot('it is cut short');
    }
    await this.#store();
    await this.#environment.write([], this.#applied);
  }

  /** A snapshot is taken for what its description says only if its own bytes say the same. */
  #checkHeader({ index, timeMs }: { readonly index: LogIndex; readonly timeMs: number }): void {
    const { lastApplied, lastTimeMs } = this.#applied;
    if (index !== lastApplied.index || timeMs !== lastTimeMs) {
      throw new SnapshotError(`the bytes are not those of the snapshot at ${lastApplied.term}:${lastApplied.index}`);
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
    await this.#environment.append(rows);
  }
}

/** What goes wrong with the source of a snapshot is no fault of the state. */
async function* readable(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void> {
  try {
    yield* chunks;
  } catch (error) {
    throw ConsensusError.is(error) ? error : new SnapshotError('the snapshot could not be read', error);
  }
}
