/** Builds a state from the values of a snapshot, aside: nothing that exists is changed. */
import { NO_FAILED_ENTRIES } from '../../apply/failed-entries.ts';
import { ConsensusError, SnapshotError } from '../../base/errors.ts';
import { isSameLogId, logId } from '../../core/ids.ts';
import type { SnapshotMeta } from '../../core/message.ts';
import { kindOfState, type PlainStateKind, type SnapshotHeader, type StateKind } from './state-format.ts';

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

function checkedHeader(header: unknown, kind: string, { lastLogId }: SnapshotMeta): SnapshotHeader {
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

function isHeader(value: unknown): value is SnapshotHeader {
  return typeof value === 'object' && value !== null && 'kind' in value && 'lastTerm' in value && 'lastIndex' in value;
}
