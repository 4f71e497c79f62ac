/**
 * Retries system calls that fail because the process or the machine is temporarily out of file descriptors or memory.
 * A burst of connections to the application's own server is enough for that, and must not stop the node.
 */
import { systemClock, systemTimers } from './system-ports.ts';

const TRANSIENT_ERRORS: readonly unknown[] = ['EMFILE', 'ENFILE', 'ENOMEM'];
const RETRY_INTERVAL_MS = 25;

/** For callers without a node, such as the offline tools. Equals the default `storageTimeoutMs`. */
const DEFAULT_TIMEOUT_MS = 30_000;

/** Retries end shortly before the node's own timeout, so that it reports the real error instead of a hanging disk. */
const TIMEOUT_SHARE = 0.9;

/**
 * Calls `call` until it does not fail with EMFILE, ENFILE or ENOMEM; rejects with the last error within `timeoutMs`.
 * Never use it for a write or a sync: after one fails, the file's content is unknown even if a second attempt succeeds.
 */
export async function retryTransient<T>(call: () => Promise<T>, timeoutMs: number = DEFAULT_TIMEOUT_MS): Promise<T> {
  for (let waitedMs = 0; ; ) {
    const startedMs = systemClock.nowMs();
    try {
      return await call();
    } catch (error) {
      if (!isTransient(error) || waitedMs >= TIMEOUT_SHARE * timeoutMs) {
        throw error;
      }
    }
    await new Promise<void>((resolve) => systemTimers.setTimer(RETRY_INTERVAL_MS, resolve));
    // The cap keeps a process that was paused from timing out as soon as it resumes.
    waitedMs += Math.min(systemClock.nowMs() - startedMs, timeoutMs / 10);
  }
}

export function isTransient(error: unknown): boolean {
  return TRANSIENT_ERRORS.includes((error as NodeJS.ErrnoException | null)?.code);
}

/** `retryTransient` with a given timeout. */
export type Retry = <T>(call: () => Promise<T>) => Promise<T>;
