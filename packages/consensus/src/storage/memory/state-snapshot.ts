/** A consistent view of a state in memory, as bytes. */
import { NO_FAILED_ENTRIES } from '../../apply/failed-entries.ts';
import { ConsensusError, SnapshotError } from '../../base/errors.ts';
import type { Slices } from '../../base/slices.ts';
import { hex } from '../../codec/checksummed-bytes.ts';
import { ValueFault } from '../../codec/value-writer.ts';
import { isSameLogId, logId } from '../../core/ids.ts';
import type { SnapshotMeta } from '../../core/message.ts';
import type { Timers } from '../../ports/clock.ts';
import type { AppliedState, ContentChecksum, StateSnapshot } from '../../ports/state-machine.ts';
import { copyState, runInSteps, type StateCopies } from './state-copy.ts';
import {
  FrameEncoder,
  kindOfState,
  MEM_STATE_CODEC_ID,
  type PlainStateKind,
  type StateHeader,
  type StateKind,
  StateWriter,
} from './state-format.ts';

/** What a view reads. */
interface MemStateView {
  readonly kind: StateKind;
  /** Read in the place of what is in the state; `null` for none. */
  readonly copies: StateCopies | null;
  /** The state, or the parts that the application makes of it; called once, when the bytes are wanted. */
  parts(): Iterable<unknown> | AsyncIterable<unknown>;
  /** Nothing is read any more. Harmless when called again. */
  release(): void;
}

interface MemStateSnapshotOptions {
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
      const fault = error instanceof ValueFault ? `, at 'state${error.path}': ${error.message}` : '';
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
    const header: StateHeader = {
      kind: view.kind,
      lastTerm,
      lastIndex,
      ...(failedEntries !== NO_FAILED_ENTRIES && { failedEntries }),
    };
    this.#options.slices.begin();
    const writer = new StateWriter(view.copies);
    const frames = new FrameEncoder();
    yield* this.#write(writer, [header], frames);
    const parts = view.parts();
    // Two loops, because `for await` over a plain iterable costs several turns of the microtask queue for each part.
    if (Symbol.asyncIterator in parts) {
      for await (const part of parts) {
        yield* this.#write(writer, [part], frames);
      }
    } else {
      yield* this.#write(writer, parts, frames);
    }
    const last = writer.takeFrame();
    if (last.byteLength > 0) {
      frames.push(last);
    }
    frames.push(new Uint8Array(0));
    this.#contentCrc = view.kind === 'custom' ? null : frames.crc;
    // From now on everything may change, also while the last chunks are read.
    this.#release();
    yield* frames.takeFullChunks();
    yield frames.takeRest();
  }

  /** Each part is written before the next one is asked for: whoever makes them may use an array again. */
  async *#write(writer: StateWriter, parts: Iterable<unknown>, frames: FrameEncoder): AsyncGenerator<Uint8Array, void> {
    for (const part of parts) {
      for (const frame of writer.add(part)) {
        frames.push(frame);
        if (frames.hasFullChunk) {
          yield* frames.takeFullChunks();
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

/** Makes views of the states of one machine. */
export interface StateViews<State> {
  /** Calls `release` as soon as the view does not need the state as it is: now, or when it was read. */
  view(state: State, release: () => void): Promise<MemStateView>;
}

/** For a state that is taken apart here. */
export function plainStateViews(
  kind: PlainStateKind,
  mutableLevels: number | null,
  timers: Timers,
): StateViews<unknown> {
  return {
    async view(state, release) {
      const copies = await runInSteps(copyState(state, mutableLevels), timers);
      if (copies !== null) {
        release();
      }
      return { kind, copies, parts: () => [state], release: copies === null ? release : noop };
    },
  };
}

/** For a state that the application takes apart; `isDetached` if the parts do not depend on what is applied later. */
export function customStateViews<State>(
  partsOf: (state: State) => Iterable<unknown> | AsyncIterable<unknown>,
  isDetached: boolean,
): StateViews<State> {
  return {
    async view(state, release) {
      if (!isDetached) {
        return { kind: 'custom', copies: null, parts: () => partsOf(state), release };
      }
      const parts = partsOf(state);
      release();
      return { kind: 'custom', copies: null, parts: () => parts, release: noop };
    },
  };
}

function noop(): void {
  // The state was released before.
}

/** How the values become a state: there is one, which is the state, or the application makes it of them. */
export type StateBuilder =
  | { readonly kind: PlainStateKind }
  | { readonly kind: 'custom'; readonly restore: (parts: AsyncIterable<unknown>) => unknown };

/** @throws SnapshotError when the values are damaged, incomplete, of another kind of state or of another snapshot */
export async function restoreState(
  builder: StateBuilder,
  meta: SnapshotMeta,
  values: AsyncIterable<unknown>,
): Promise<{ readonly state: unknown; readonly failedEntries: number }> {
  const reader = new PartReader(values, builder.kind, meta);
  try {
    const state = await (builder.kind === 'custom' ? builder.restore(reader.parts()) : onlyOne(reader.parts()));
    reader.checkComplete();
    if (builder.kind !== 'custom' && kindOfState(state) !== builder.kind) {
      throw new SnapshotError(`the snapshot is damaged: its state is not of kind '${builder.kind}'`);
    }
    return { state, failedEntries: reader.failedEntries };
  } catch (error) {
    throw ConsensusError.is(error) ? error : new SnapshotError('the snapshot could not be restored', error);
  }
}

/** @throws SnapshotError as `restoreState` does */
export async function verifyState(kind: StateKind, meta: SnapshotMeta, values: AsyncIterable<unknown>): Promise<void> {
  const reader = new PartReader(values, kind, meta);
  for await (const _part of reader.parts()) {
  }
}

/** Remembers whether all parts were read, also when who reads them does not care. */
class PartReader {
  readonly #values: AsyncIterable<unknown>;
  readonly #kind: StateKind;
  readonly #meta: SnapshotMeta;
  #isComplete = false;
  #failedEntries = NO_FAILED_ENTRIES;

  constructor(values: AsyncIterable<unknown>, kind: StateKind, meta: SnapshotMeta) {
    this.#values = values;
    this.#kind = kind;
    this.#meta = meta;
  }

  get failedEntries(): number {
    return this.#failedEntries;
  }

  async *parts(): AsyncGenerator<unknown, void> {
    let isHeader = true;
    for await (const value of this.#values) {
      if (isHeader) {
        const { failedEntries = NO_FAILED_ENTRIES } = checkedHeader(value, this.#kind, this.#meta);
        this.#failedEntries = failedEntries;
        isHeader = false;
      } else {
        yield value;
      }
    }
    if (isHeader) {
      throw new SnapshotError('the snapshot is damaged: there is nothing in it');
    }
    this.#isComplete = true;
  }

  checkComplete(): void {
    if (!this.#isComplete) {
      throw new SnapshotError('the snapshot was not read to its end');
    }
  }
}

async function onlyOne(parts: AsyncIterable<unknown>): Promise<unknown> {
  const values: unknown[] = [];
  for await (const part of parts) {
    values.push(part);
  }
  if (values.length !== 1) {
    throw new SnapshotError('the snapshot is damaged: it does not hold one state');
  }
  return values[0];
}

function checkedHeader(header: unknown, kind: string, { lastLogId }: SnapshotMeta): StateHeader {
  if (!isHeader(header)) {
    throw new SnapshotError('the snapshot is damaged: it does not start with a header');
  }
  if (header.kind !== kind) {
    throw new SnapshotError(`the snapshot holds a state of kind '${header.kind}', this node has one of kind '${kind}'`);
  }
  const { lastTerm, lastIndex } = header;
  if (!isSameLogId(logId(lastTerm, lastIndex), lastLogId)) {
    const { term, index } = lastLogId;
    throw new SnapshotError(`the bytes are those of a snapshot at ${lastTerm}:${lastIndex}, not at ${term}:${index}`);
  }
  return header;
}

function isHeader(value: unknown): value is StateHeader {
  return typeof value === 'object' && value !== null && 'kind' in value && 'lastTerm' in value && 'lastIndex' in value;
}
