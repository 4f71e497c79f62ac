/** Failed checks that end a run, and waits that end with one. */
import { setTimeout as delay } from 'node:timers/promises';
import type { Finding } from '../report/result.ts';

export class Failure extends Error {
  readonly outcome: Finding['outcome'];

  constructor(outcome: Finding['outcome'], message: string) {
    super(message);
    this.outcome = outcome;
  }
}

/**
 * Calls `attempt` until it returns, or throws a `Failure`.
 * @throws Failure on timeout, with the last error
 */
export async function eventually<Result>(
  attempt: () => Result | Promise<Result>,
  timeoutMs: number,
  pauseMs = 100,
): Promise<Result> {
  for (const deadlineMs = performance.now() + timeoutMs; ; await delay(pauseMs)) {
    try {
      return await attempt();
    } catch (error) {
      if (error instanceof Failure) {
        throw error;
      }
      if (performance.now() > deadlineMs) {
        throw new Failure('liveness', `after ${timeoutMs / 1000} s: ${Object(error).message}`);
      }
    }
  }
}
