/** Bounds the memory for the results of one request. A small request can otherwise ask for the whole store many times over. */
import { PayloadTooLargeError } from 'zlayer-consensus';

/** No larger response could be sent to a client. */
export const RESULT_BYTES_MAX: number = 32 * 1024 * 1024;

/** The approximate memory of a `KeyValue`, without its key and value. */
export const KEY_OVERHEAD_BYTES = 512;

export class ResultBudget {
  readonly #limitBytes: number;
  #usedBytes = 0;

  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes;
  }

  /** True once results may have been cut short. None of them may then reach the caller. */
  get isExceeded(): boolean {
    return this.#usedBytes > this.#limitBytes;
  }

  get usedBytes(): number {
    return this.#usedBytes;
  }

  /** Returns the result of `build`. If that exceeds the budget, returns `null` and spends nothing. */
  tryBuild<T>(build: () => T): T | null {
    const usedBytes = this.#usedBytes;
    const result = build();
    if (!this.isExceeded) {
      return result;
    }
    this.#usedBytes = usedBytes;
    return null;
  }

  spend(bytes: number): void {
    this.#usedBytes += bytes;
  }

  /**
   * For a read outside the log, which may return one range of any size. Call it before each range of a transaction.
   * @throws PayloadTooLargeError if the earlier ranges exceed `RESULT_BYTES_MAX`
   */
  assertRoom(): void {
    if (this.#usedBytes > RESULT_BYTES_MAX) {
      throw new PayloadTooLargeError(this.#usedBytes, RESULT_BYTES_MAX, 'the limit of a transaction', true);
    }
  }
}
