/** Runs reads of any size in bounded steps, and yields to the event loop between them. */
import { checkRequest, KEYS_PER_STEP } from '../core/check-request.ts';
import { withDeferredResults, withScannedParts } from '../core/large-writes.ts';
import type {
  DeleteRequest,
  DeleteResponse,
  RangeRequest,
  RangeResponse,
  TransactionRequest,
  TransactionResponse,
} from '../core/requests.ts';
import { RESULT_BYTES_MAX } from '../core/result-budget.ts';
import { readTransaction } from '../core/run-operation.ts';
import { readRange } from '../core/run-range.ts';
import type { StateReader } from '../core/state.ts';
import { Cursor, type Steps } from '../core/steps.ts';
import { RevisionCompactedError } from '../errors.ts';
import type { Ports } from '../system/system-ports.ts';

interface StepwiseDeps extends Pick<Ports, 'timers'> {
  readState<T>(read: (state: StateReader) => T): T;
}

type Read<T> = (cursor: Cursor, revision: number) => Steps<T>;

/**
 * The maximum number of attempts of a read. If its revision is compacted, a read restarts at the newest revision. The
 * last attempt runs in one step, so that constant compactions cannot starve it.
 */
const ATTEMPTS_MAX = 3;

/**
 * A new read may visit this many rows even if other reads have used up the budget of this turn of the event loop, so
 * that small reads never wait.
 */
const ROWS_PER_READ_MIN = 16;

/**
 * Reads the local state without blocking the event loop, for a server whose clients choose the size of a read. Each
 * result shows one revision, which was current at some time during the call. Concurrent reads share one work budget per
 * turn of the event loop, and take turns when it is used up. If the `signal` of a read aborts, the read rejects with
 * the signal's reason before its next step.
 */
export class StepwiseReader {
  readonly #deps: StepwiseDeps;
  readonly #paused: { readonly resume: () => void; readonly resultBytes: number }[] = [];
  /** The work that reads have done in this turn of the event loop. */
  #turnRowCount = 0;
  #isTurnScheduled = false;

  /** @internal Use `CoordinationStateMachine.stepwise`. */
  constructor(deps: StepwiseDeps) {
    this.#deps = deps;
  }

  /** Reads a key or a range of keys in steps. The result and errors are those of `CoordinationStateMachine.range`. */
  async range(request: RangeRequest, signal?: AbortSignal): Promise<RangeResponse> {
    checkRequest(request);
    return await this.#runAtNewest((cursor, revision) => readRange(cursor, request, revision), signal);
  }

  /** Runs a transaction that only compares and reads, in steps. See `CoordinationStateMachine.readTransaction`. */
  async readTransaction(request: TransactionRequest, signal?: AbortSignal): Promise<TransactionResponse> {
    checkRequest(request, { operationsMax: Number.POSITIVE_INFINITY });
    return await this.#runAtNewest((cursor, revision) => readTransaction(cursor, request, revision), signal);
  }

  /**
   * Scans the ranges of a write in advance, and returns an equivalent write that does not block the nodes when it is
   * applied. Propose that write, and pass its response to `complete`.
   * @throws CoordinationError with a code of `checkRequest`
   */
  async prepare<Write extends DeleteRequest | TransactionRequest>(
    request: Write,
    signal?: AbortSignal,
  ): Promise<Write> {
    checkRequest(request, { operationsMax: Number.POSITIVE_INFINITY });
    const scanned = await this.#runAtNewest((cursor, revision) => withScannedParts(cursor, request, revision), signal);
    // Safe: the operation keeps its type.
    return { ...scanned, keysPerStep: KEYS_PER_STEP } as Write;
  }

  /**
   * Reads the results that a write has deferred. This node must have applied the write.
   * @throws RevisionCompactedError if the revision before the write has been compacted
   */
  async complete<Response extends DeleteResponse | TransactionResponse>(
    request: DeleteRequest | TransactionRequest,
    response: Response,
    signal?: AbortSignal,
  ): Promise<Response> {
    const read: Read<unknown> = (cursor) => withDeferredResults(cursor, request, response);
    // Safe: the response keeps its type.
    return (await this.#run(read, KEYS_PER_STEP, signal)) as Response;
  }

  async #runAtNewest<T>(read: Read<T>, signal?: AbortSignal): Promise<T> {
    for (let attempt = 1; attempt < ATTEMPTS_MAX; attempt += 1) {
      try {
        return await this.#run(read, KEYS_PER_STEP, signal);
      } catch (error) {
        if (!(error instanceof RevisionCompactedError)) {
          throw error;
        }
      }
    }
    return await this.#run(read, Number.POSITIVE_INFINITY, signal);
  }

  async #run<T>(read: Read<T>, rowsPerStep: number, signal?: AbortSignal): Promise<T> {
    let running: { readonly cursor: Cursor; readonly steps: Steps<T> } | undefined;
    for (;;) {
      const step = this.#deps.readState((state) => {
        if (running === undefined) {
          const cursor = new Cursor(state, rowsPerStep);
          cursor.spend(Math.min(this.#turnRowCount, KEYS_PER_STEP - ROWS_PER_READ_MIN));
          running = { cursor, steps: read(cursor, state.revision) };
        }
        const next = running.steps.next(state);
        if (running.cursor.rowCount > ROWS_PER_READ_MIN) {
          this.#turnRowCount = running.cursor.rowCount;
          this.#scheduleTurn();
        }
        return next;
      });
      if (step.done === true) {
        return step.value;
      }
      await new Promise<void>((resume) => {
        this.#paused.push({ resume, resultBytes: running?.cursor.results.usedBytes ?? 0 });
        this.#scheduleTurn();
      });
      signal?.throwIfAborted();
    }
  }

  /**
   * Returns the position in `#paused` of the read to resume, which is normally the first. If the partial results of the
   * smaller reads use too much memory, it picks the largest read instead, so that a read finishes and frees memory.
   */
  #nextPosition(): number {
    const sizes = this.#paused.map(({ resultBytes }) => resultBytes);
    const largestBytes = sizes.reduce((max, bytes) => Math.max(max, bytes), 0);
    const otherBytes = sizes.reduce((sum, bytes) => sum + bytes, 0) - largestBytes;
    return otherBytes > RESULT_BYTES_MAX / 2 ? sizes.indexOf(largestBytes) : 0;
  }

  /** Resumes one paused read in each turn of the event loop. */
  #scheduleTurn(): void {
    if (this.#isTurnScheduled) {
      return;
    }
    this.#isTurnScheduled = true;
    this.#deps.timers.scheduleImmediate(() => {
      this.#isTurnScheduled = false;
      this.#turnRowCount = 0;
      const [next] = this.#paused.splice(this.#nextPosition(), 1);
      next?.resume();
      if (this.#paused.length > 0) {
        this.#scheduleTurn();
      }
    });
  }
}
