/** Bounds the bytes that are held for many callers together. */
import { BusyError } from 'zlayer-consensus';
import { heapLimitBytes } from 'zlayer-consensus/toolkit';

/** The share of the heap's limit. A request takes several times its size once it is decoded and waits for its turn. */
const HEAP_SHARE = 1 / 16;

interface BudgetOptions {
  /** The `limit` of the BusyError. */
  readonly limit: string;
  /** A holder of at most this many bytes is never refused. */
  readonly exemptBytes: number;
}

/** The options for remote SQL, where short statements and COMMIT must pass under any load. */
const REQUESTS: BudgetOptions = { limit: 'requests', exemptBytes: 16 * 1024 };

/** The bytes of one request, stream or write. */
export interface Holding {
  /**
   * Adds bytes, unless the other holders have used up the budget. A single holder is therefore never refused.
   * @param isUrgent true for a request of an open transaction, for which the other holders may be waiting. It is
   * refused only at twice the budget.
   * @throws BusyError
   */
  readonly add: (bytes: number, isUrgent?: boolean) => void;
  /** Returns `bytes` to the budget. Default: all. */
  readonly release: (bytes?: number) => void;
}

export class MemoryBudget {
  readonly #subject: string;
  readonly #options: BudgetOptions;
  readonly #bytesMax: number;
  #bytes = 0;

  /** @param subject what is held, for the error message */
  constructor(subject: string, options: BudgetOptions = REQUESTS) {
    this.#subject = subject;
    this.#options = options;
    this.#bytesMax = Math.floor(heapLimitBytes() * HEAP_SHARE);
  }

  open(): Holding {
    const { limit, exemptBytes } = this.#options;
    let ownBytes = 0;
    return {
      add: (bytes, isUrgent = false) => {
        const isUsedUp = this.#bytes - ownBytes >= this.#bytesMax * (isUrgent ? 2 : 1);
        if (isUsedUp && ownBytes + bytes > exemptBytes) {
          throw new BusyError(
            limit,
            `overloaded: ${this.#subject} hold more than ${this.#bytesMax} bytes, a sixteenth of the heap; retry ` +
              'later, or raise --max-old-space-size',
          );
        }
        ownBytes += bytes;
        this.#bytes += bytes;
      },
      release: (bytes = ownBytes) => {
        ownBytes -= bytes;
        this.#bytes -= bytes;
      },
    };
  }
}
