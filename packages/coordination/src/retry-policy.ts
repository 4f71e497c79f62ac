/** The pauses and error classes of this package's retries, and the logging of background failures. */
import { ConsensusError, type ErrorCode, type Logger } from 'zlayer-consensus';
import { isTransient } from 'zlayer-consensus/toolkit';

/** The pause before a single request is sent again. */
export const REQUEST_RETRY_MS = 100;

/** The pause before a task or a background loop starts again. */
export const RESTART_MS = 1000;

/** Returns a predicate that accepts transient errors, and errors with one of the given codes. */
export function transientOr(...codes: readonly ErrorCode[]): (error: unknown) => boolean {
  return (error) => isTransient(error) || (ConsensusError.is(error) && codes.includes(error.code));
}

/** Logs the failures of a periodic task on the leader. Consecutive failures with the same code are logged only once. */
export class FailureLog {
  readonly #logger: Pick<Logger, 'warn'>;
  readonly #task: string;
  #lastCode: string | null = null;

  constructor(logger: Pick<Logger, 'warn'>, task: string) {
    this.#logger = logger;
    this.#task = task;
  }

  succeeded(): void {
    this.#lastCode = null;
  }

  failed(error: unknown): void {
    const code = ConsensusError.is(error) ? error.code : 'UNEXPECTED';
    // After a leader change or a shutdown, the task simply continues on the next leader.
    if (code === this.#lastCode || code === 'NOT_LEADER' || code === 'STOPPED') {
      return;
    }
    this.#lastCode = code;
    this.#logger.warn({ error }, `${this.#task} failed, will retry: ${String(error)}`);
  }
}
