/** Reads the records that precede a state machine's snapshot. `session-storage.ts` describes and writes them. */

import { SnapshotError } from '../base/errors.ts';
import type { StateRecord } from '../base/ports/state-machine.ts';
import { openChecksummed } from './checksummed-bytes.ts';

/** The name of the record that stores the cluster version. */
export const CLUSTER_VERSION_RECORD = 'cluster';

/** The name of the record that stores the cluster's secret. */
export const SECRET_RECORD = 'secret';

/** The name of the record with the budget of changes. */
export const BUDGET_RECORD = 'budget';

/** The prefix of the `codecId` of a snapshot that has records. */
export const SESSIONS_FORMAT = 'client-sessions/1+';

/** The size of the length before each block. */
export const LENGTH_BYTES = 4;

export interface OpenedSnapshot {
  readonly records: readonly StateRecord[];
  /** The format and the remaining bytes of the state machine's own snapshot. */
  readonly format: string;
  readonly rest: AsyncIterable<Uint8Array>;
}

/**
 * Reads the session records at the start of a snapshot.
 * @throws SnapshotError if they are corrupt or truncated
 */
export async function openSnapshot(codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<OpenedSnapshot> {
  if (!codecId.startsWith(SESSIONS_FORMAT)) {
    return { records: [], format: codecId, rest: chunks };
  }
  const bytes = new ChunkReader(chunks);
  try {
    return { records: await readRecords(bytes), format: codecId.slice(SESSIONS_FORMAT.length), rest: bytes.rest() };
  } catch (error) {
    await bytes.close();
    throw error;
  }
}

async function readRecords(bytes: ChunkReader): Promise<readonly StateRecord[]> {
  const records: StateRecord[] = [];
  for (;;) {
    const length = Buffer.from(await bytes.take(LENGTH_BYTES)).readUInt32LE();
    if (length === 0) {
      return records;
    }
    const block = openChecksummed('client sessions', await bytes.take(length), corrupt);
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
    let missing = length;
    while (missing > 0) {
      if (this.#left.byteLength === 0) {
        const next = await this.#chunks.next();
        if (next.done === true) {
          throw corrupt('unexpected end of data');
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
    try {
      yield this.#left;
      yield* { [Symbol.asyncIterator]: () => this.#chunks as AsyncIterator<Uint8Array, void> };
    } finally {
      // The source may hold a file, and Node.js ends the process when it collects an open one.
      await this.close();
    }
  }
}

function corrupt(problem: string, cause?: unknown): SnapshotError {
  return new SnapshotError(`the client sessions in the snapshot are corrupt: ${problem}`, cause);
}
