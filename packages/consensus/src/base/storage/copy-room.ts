/** The rule for the disk space of every copy of a state. A full disk stops each node that has its log there. */

export interface PlannedCopy {
  readonly sizeBytes: number;
  /** The part that is already on the disk. Default 0. */
  readonly writtenBytes?: number;
  /** `minFreeDiskBytes` beside a running node; 0 for a stopped one. */
  readonly reserveBytes: number;
}

/** A small copy may use the reserve, because a cluster whose disks are nearly full must be able to add a node. */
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

/** The disk is measured again after this many bytes, which is also what a snapshot store buffers. */
const STEP_BYTES = 256 * 1024;

export interface CopyMeterOptions extends Omit<PlannedCopy, 'sizeBytes'> {
  /** The exact size, if it is known in advance. */
  readonly sizeBytes?: number;
  readonly freeBytes: () => number | Promise<number>;
  /** Creates the error for a result of `roomProblem`. */
  readonly toError: (problem: string, neededBytes: number) => Error;
}

/** Applies the rule while a copy is written: its size may be unknown, and others write to the same disk. */
export class CopyMeter {
  readonly #options: CopyMeterOptions;
  #writtenBytes: number;
  #unmeasuredBytes = 0;

  constructor(options: CopyMeterOptions) {
    this.#options = options;
    this.#writtenBytes = options.writtenBytes ?? 0;
  }

  /** Rejects unless the rest of the copy fits. If its size is unknown, the rest counts as `nextBytes` plus two steps. */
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
