/** How this package handles failures that may pass: which errors are retried, and how background loops report them. */
import { ConsensusError, type Logger } from 'zlayer-consensus';
import type { Timers } from 'zlayer-consensus/ports';
import { CoordinationError } from './errors.ts';

/** The pause before a single request is sent again. */
export const REQUEST_RETRY_MS = 100;

/** The pause before a task or a background loop starts again. */
export const RESTART_MS = 1000;

/**
 * True if a later attempt may succeed, for example after an election or on another node. This includes `INDETERMINATE`,
 * so the operation must be idempotent. A node or client that has stopped does not come back.
 */
export function isTransient(error: unknown): boolean {
  if (error instanceof CoordinationError) {
    return error.code === 'CLOSED';
  }
  if (!ConsensusError.is(error) || error.code === 'STOPPED' || error.code === 'FATAL') {
    return false;
  }
  return error.retry !== 'never' || error.code === 'NO_CLUSTER';
}

export interface RetryOptions {
  readonly timers: Timers;
  readonly signal?: AbortSignal | undefined;
  readonly pauseMs: number;
  readonly shouldRetry: (error: unknown) => boolean;
}

/** Calls `attempt` until it succeeds. Throws its last error if that is not retried or the signal has aborted. */
export async function retry<T>(
  { timers, signal, pauseMs, shouldRetry }: RetryOptions,
  attempt: () => Promise<T>,
): Promise<T> {
  signal?.throwIfAborted();
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (signal?.aborted === true || !shouldRetry(error)) {
        throw error;
      }
      await new Promise<void>((resolve) => {
        const done = (): void => {
          timer.cancel();
          signal?.removeEventListener('abort', done);
          resolve();
        };
        const timer = timers.setTimer(pauseMs, done);
        signal?.addEventListener('abort', done);
      });
      if (signal?.aborted) {
        throw error;
      }
    }
  }
}

/** Logs the failures of a periodic task on the leader, once for each run of failures with the same code. */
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
