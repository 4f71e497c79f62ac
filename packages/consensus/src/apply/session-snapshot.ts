/**
 * Snapshots of a state that knows nothing of client sessions, with the sessions before it:
 *
 * ```text
 *   snapshot = block* | 0 : u32 | the bytes of the state       of a state without sessions only its bytes
 *   block    = bytes : u32 | sealed records, each as name and bytes
 * ```
 */

import { SnapshotError } from '../base/errors.ts';
import { ByteWriter } from '../codec/bytes.ts';
import { beginChecksummed, finishChecksummed, hex, openChecksummed } from '../codec/checksummed-bytes.ts';
import { crcOf } from '../codec/crc.ts';
import type { Codec } from '../ports/codec.ts';
import type { AppliedState, ContentChecksum, StateRecord, StateSnapshot } from '../ports/state-machine.ts';
import { recordsOf } from './session-records.ts';
import type { SessionState } from './session-table.ts';

const FORMAT = 'client-sessions/1+';
const BLOCK_BYTES = 64 * 1024;
const LENGTH_BYTES = 4;

export function formatWithSessions(codecId: string): string {
  return `${FORMAT}${codecId}`;
}

/** `sessionsCrc`: `null` for a snapshot without them. */
export function checksumWithSessions(
  state: ContentChecksum | null,
  sessionsCrc: number | null,
): ContentChecksum | null {
  if (state === null || sessionsCrc === null) {
    return state;
  }
  return { method: formatWithSessions(state.method), value: `${state.value} ${hex(sessionsCrc)}` };
}

/** What there is besides the state. */
export interface KeptSessions {
  readonly sessions: readonly SessionState[];
  /** What else is remembered, a record each. */
  readonly others: readonly StateRecord[];
}

export class SnapshotWithSessions implements StateSnapshot {
  readonly applied: AppliedState;
  readonly codecId: string;
  readonly #inner: StateSnapshot;
  readonly #sessions: readonly SessionState[];
  readonly #others: readonly StateRecord[];
  readonly #codec: Codec<unknown, unknown>;
  #sessionsCrc = 0;

  constructor(inner: StateSnapshot, { sessions, others }: KeptSessions, codec: Codec<unknown, unknown>) {
    this.applied = inner.applied;
    this.codecId = formatWithSessions(inner.codecId);
    this.#inner = inner;
    this.#sessions = sessions;
    this.#others = others;
    this.#codec = codec;
  }

  async *chunks(): AsyncGenerator<Uint8Array, void> {
    let block = beginChecksummed('client sessions');
    for (const record of this.#others) {
      put(block, record);
    }
    for (const session of this.#sessions) {
      for (const record of recordsOf(this.#codec, session)) {
        put(block, record);
      }
      if (block.length >= BLOCK_BYTES) {
        yield* this.#end(block);
        block = beginChecksummed('client sessions');
      }
    }
    yield* this.#end(block);
    yield new Uint8Array(LENGTH_BYTES);
    yield* this.#inner.chunks();
  }

  checksum(): ContentChecksum | null {
    return checksumWithSessions(this.#inner.checksum?.() ?? null, this.#sessionsCrc);
  }

  close(): Promise<void> {
    return this.#inner.close();
  }

  *#end(block: ByteWriter): Generator<Uint8Array, void> {
    const bytes = finishChecksummed(block);
    this.#sessionsCrc = crcOf([bytes], this.#sessionsCrc);
    const length = new ByteWriter(LENGTH_BYTES);
    length.u32(bytes.byteLength);
    yield length.finish();
    yield bytes;
  }
}

function put(block: ByteWriter, [name, bytes]: StateRecord): void {
  block.string(name);
  block.bytes(bytes ?? new Uint8Array(0));
}

export interface OpenedSnapshot {
  readonly records: readonly StateRecord[];
  /** Of the blocks; `null` when the format has none. */
  readonly sessionsCrc: number | null;
  /** Of the state. */
  readonly format: string;
  readonly rest: AsyncIterable<Uint8Array>;
}

/** @throws SnapshotError when the bytes are damaged or cut short */
export async function openSnapshot(codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<OpenedSnapshot> {
  if (!codecId.startsWith(FORMAT)) {
    return { records: [], sessionsCrc: null, format: codecId, rest: chunks };
  }
  const bytes = new ChunkReader(chunks);
  try {
    return { ...(await readRecords(bytes)), format: codecId.slice(FORMAT.length), rest: bytes.rest() };
  } catch (error) {
    await bytes.close();
    throw error;
  }
}

async function readRecords(bytes: ChunkReader): Promise<Pick<OpenedSnapshot, 'records' | 'sessionsCrc'>> {
  const records: StateRecord[] = [];
  let sessionsCrc = 0;
  for (;;) {
    const length = Buffer.from(await bytes.take(LENGTH_BYTES)).readUInt32LE();
    if (length === 0) {
      return { records, sessionsCrc };
    }
    const sealed = await bytes.take(length);
    sessionsCrc = crcOf([sealed], sessionsCrc);
    const block = openChecksummed('client sessions', sealed, damaged);
    while (block.remaining > 0) {
      records.push([block.string(), block.bytes()]);
    }
  }
}

class ChunkReader {
  readonly #chunks: AsyncIterator<Uint8Array, unknown>;
  #left: Uint8Array = new Uint8Array(0);

  constructor(chunks: AsyncIterable<Uint8Array>) {
    this.#chunks = chunks[Symbol.asyncIterator]();
  }

  async take(length: number): Promise<Uint8Array> {
    const parts: Uint8Array[] = [];
    for (let missing = length; missing > 0; ) {
      if (this.#left.byteLength === 0) {
        const next = await this.#chunks.next();
        if (next.done === true) {
          throw damaged('they are cut short');
        }
        this.#left = next.value;
      }
      const part = this.#left.subarray(0, missing);
      this.#left = this.#left.subarray(part.byteLength);
      missing -= part.byteLength;
      parts.push(part);
    }
    return Buffer.concat(parts);
  }

  async close(): Promise<void> {
    await this.#chunks.return?.();
  }

  async *rest(): AsyncGenerator<Uint8Array, void> {
    yield this.#left;
    yield* { [Symbol.asyncIterator]: () => this.#chunks as AsyncIterator<Uint8Array, void> };
  }
}

function damaged(problem: string, cause?: unknown): SnapshotError {
  return new SnapshotError(`the client sessions in the snapshot are damaged: ${problem}`, cause);
}
