/** A consistent view of a state in memory, as bytes. */
import { NO_FAILED_ENTRIES } from '../../apply/failed-entries.ts';
import { ConsensusError, SnapshotError } from '../../base/errors.ts';
import type { Slices } from '../../base/slices.ts';
import { hex } from '../../codec/checksummed-bytes.ts';
import { ValueFault } from '../../codec/value-writer.ts';
import type { AppliedState, ContentChecksum, StateSnapshot } from '../../ports/state-machine.ts';
import { PieceQueue } from './snapshot-frames.ts';
import type { StateCopies } from './state-copy.ts';
import { MEM_STATE_CODEC_ID, type SnapshotHeader, type StateKind } from './state-format.ts';
import { StateWriter } from './state-writer.ts';

/** What a view reads. */
export interface MemStateView {
  readonly kind: StateKind;
  /** Read in the place of what is in the state; `null` for none. */
  readonly copies: StateCopies | null;
  /** The state, or the parts that the application makes of it; called once, when the bytes are wanted. */
  parts(): Iterable<unknown> | AsyncIterable<unknown>;
  /** Nothing is read any more. Harmless when called again. */
  release(): void;
}

export interface MemStateSnapshotOptions {
  readonly slices: Slices;
  readonly mutableLevels: number | null;
  readonly failedEntries: number;
}

/** How a state is written depends on what is copied of it: only machines with the same `mutableLevels` are compared. */
export function contentChecksum(crc: number, mutableLevels: number | null): ContentChecksum {
  return { method: `${MEM_STATE_CODEC_ID} levels ${mutableLevels ?? 'all'}`, value: hex(crc) };
}

/** Encodes a view while it is read; what it reads must not change before `release` was called. */
export class MemStateSnapshot implements StateSnapshot {
  readonly applied: AppliedState;
  readonly codecId: string = MEM_STATE_CODEC_ID;
  /** `null` when it was read, or will not be: then it keeps nothing alive. */
  #view: MemStateView | null;
  readonly #options: MemStateSnapshotOptions;
  #isStarted = false;
  #contentCrc: number | null = null;
  #isClosed = false;

  constructor(applied: AppliedState, view: MemStateView, options: MemStateSnapshotOptions) {
    this.applied = applied;
    this.#options = options;
    this.#view = view;
  }

  /** @throws SnapshotError when the state holds something that is no data, or the view was closed */
  async *chunks(): AsyncGenerator<Uint8Array, void> {
    this.#checkOpen();
    if (this.#isStarted || this.#view === null) {
      throw new SnapshotError('the bytes of a state snapshot can be read only once');
    }
    this.#isStarted = true;
    try {
      for await (const chunk of this.#encode(this.#view)) {
        this.#checkOpen();
        yield chunk;
        this.#checkOpen();
      }
    } catch (error) {
      if (ConsensusError.is(error)) {
        throw error;
      }
      const fault = error instanceof ValueFault ? `, at 'state${error.place}': ${error.message}` : '';
      throw new SnapshotError(`the state can't be encoded${fault}`, error);
    } finally {
      this.#release();
    }
  }

  /** `null` for what an application's own `snapshot` yields, which may tell the same state in another way. */
  checksum(): ContentChecksum | null {
    return this.#contentCrc === null ? null : contentChecksum(this.#contentCrc, this.#options.mutableLevels);
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#release();
  }

  async *#encode(view: MemStateView): AsyncGenerator<Uint8Array, void> {
    const { term: lastTerm, index: lastIndex } = this.applied.lastApplied;
    const { failedEntries } = this.#options;
    const header: SnapshotHeader = {
      kind: view.kind,
      lastTerm,
      lastIndex,
      ...(failedEntries !== NO_FAILED_ENTRIES && { failedEntries }),
    };
    this.#options.slices.begin();
    const writer = new StateWriter(view.copies);
    const pieces = new PieceQueue();
    yield* this.#write(writer, [header], pieces);
    const parts = view.parts();
    // Two loops, because `for await` over a plain iterable costs several turns of the microtask queue for each part.
    if (Symbol.asyncIterator in parts) {
      for await (const part of parts) {
        yield* this.#write(writer, [part], pieces);
      }
    } else {
      yield* this.#write(writer, parts, pieces);
    }
    const last = writer.takePiece();
    if (last.byteLength > 0) {
      pieces.push(last);
    }
    pieces.push(new Uint8Array(0));
    this.#contentCrc = view.kind === 'custom' ? null : pieces.crc;
    // From now on everything may change, also while the last chunks are read.
    this.#release();
    yield* pieces.takeFullChunks();
    yield pieces.takeRest();
  }

  /** Each part is written before the next one is asked for: whoever makes them may use an array again. */
  async *#write(writer: StateWriter, parts: Iterable<unknown>, pieces: PieceQueue): AsyncGenerator<Uint8Array, void> {
    for (const part of parts) {
      for (const piece of writer.add(part)) {
        pieces.push(piece);
        if (pieces.hasFullChunk) {
          yield* pieces.takeFullChunks();
          await this.#options.slices.turn();
        }
      }
      if (this.#options.slices.isOver) {
        await this.#options.slices.turn();
      }
    }
  }

  /** Once closed, the state may have changed: no byte of it belongs to this view any more. */
  #checkOpen(): void {
    if (this.#isClosed) {
      throw new SnapshotError('the state snapshot is closed');
    }
  }

  #release(): void {
    this.#view?.release();
    this.#view = null;
  }
}
