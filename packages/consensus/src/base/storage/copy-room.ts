/**
 * Decides whether a copy of a state, such as a snapshot or a backup, fits on a disk. A copy must not fill the disk,
 * because that stops every node that has its log there.
 */

export interface PlannedCopy {
  readonly sizeBytes: number;
  /** The part that is already on the disk. Default 0. */
  readonly writtenBytes?: number;
  /** The space that should stay free: `minFreeDiskBytes` if the node is running, and 0 if it is stopped. */
  readonly reserveBytes: number;
}

/**
 * Returns the free space needed to finish a copy. The reserve is capped at the size of the copy, so that a small state
 * can be copied even on a nearly full disk, for example in order to add a node.
 */
export function neededFreeBytes({ sizeBytes, writtenBytes = 0, reserveBytes }: PlannedCopy): number {
  return sizeBytes - writtenBytes + Math.min(sizeBytes, reserveBytes);
}

/** Returns why the copy does not fit; `null` if it does. */
export function roomProblem(copy: PlannedCopy, freeBytes: number): string | null {
  const neededBytes = neededFreeBytes(copy);
  return neededBytes > freeBytes
    ? `the copy needs ${neededBytes} free bytes, but ${freeBytes} are free; free up disk space`
    : null;
}

/**
 * The free space is measured again each time this many bytes have been written. A snapshot store's write buffer has the
 * same size.
 */
const STEP_BYTES = 256 * 1024;

export interface CopyMeterOptions extends Omit<PlannedCopy, 'sizeBytes'> {
  /** The exact size, if it is known in advance. */
  readonly sizeBytes?: number;
  readonly freeBytes: () => number | Promise<number>;
  /** Creates the error for a result of `roomProblem`. */
  readonly toError: (problem: string, neededBytes: number) => Error;
}

/** Checks the free space while a copy is written: its size may be unknown, and other writers use the same disk. */
export class CopyMeter {
  readonly #options: CopyMeterOptions;
  #writtenBytes: number;
  #unmeasuredBytes = 0;

  constructor(options: CopyMeterOptions) {
    this.#options = options;
    this.#writtenBytes = options.writtenBytes ?? 0;
  }

  /**
   * Rejects unless the rest of the copy fits. If the copy's size is unknown, the rest is assumed to be `nextBytes` plus
   * twice `STEP_BYTES`.
   */
  async check(nextBytes = 0): Promise<void> {
    const writtenBytes = this.#writtenBytes;
    const { sizeBytes = writtenBytes + nextBytes + 2 * STEP_BYTES, reserveBytes, freeBytes, toError } = this.#options;
    const copy = { sizeBytes, writtenBytes, reserveBytes };
    const problem = roomProblem(copy, await freeBytes());
    if (problem !== null) {
      throw toError(problem, neededFreeBytes(copy));
    }
  }

  /** Call before each write. If it rejects, the caller must remove the partial copy. */
  async add(bytes: number): Promise<void> {
    this.#unmeasuredBytes += bytes;
    if (this.#unmeasuredBytes >= STEP_BYTES) {
      await this.check(bytes);
      this.#unmeasuredBytes = 0;
    }
    this.#writtenBytes += bytes;
  }

  /** Calls `add` before it yields each chunk. */
  async *measure(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void> {
    for await (const chunk of chunks) {
      await this.add(chunk.byteLength);
      yield chunk;
    }
  }
}
