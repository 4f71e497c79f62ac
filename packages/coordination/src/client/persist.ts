/** For what goes on as long as a process lives, whatever happens to the cluster meanwhile. */
import { ConsensusError } from 'zlayer-consensus';
import { CoordinationError } from '../errors.ts';
import type { Ports } from '../system/system-ports.ts';

export interface PersistOptions extends Pick<Ports, 'timers'> {
  readonly signal: AbortSignal | undefined;
}

/** The pause before a background loop retries. */
export const RETRY_MS = 1000;

/** Makes attempts until one succeeds, the signal ends it, or one fails for good. */
export async function persist({ signal, timers }: PersistOptions, attempt: () => Promise<void>): Promise<void> {
  const isOver = (): boolean => signal?.aborted === true;
  while (!isOver()) {
    try {
      await attempt();
      return;
    } catch (error) {
      if (!isOver() && !mayPass(error)) {
        throw error;
      }
    }
    await pause({ signal, timers }, RETRY_MS);
  }
}

/** Ends early with the signal. */
export async function pause({ signal, timers }: PersistOptions, ms: number): Promise<void> {
  if (signal?.aborted === true) {
    return;
  }
  await new Promise<void>((resolve) => {
    const timer = timers.setTimer(ms, () => {
      signal?.removeEventListener('abort', onAbort);
      resolve();
    });
    const onAbort = (): void => {
      timer.cancel();
      resolve();
    };
    signal?.addEventListener('abort', onAbort, { once: true });
  });
}

/** There is no leader for a while, or a lease was lost; but a node that has stopped will not come back. */
function mayPass(error: unknown): boolean {
  if (error instanceof CoordinationError) {
    return error.code === 'LEASE_ENDED';
  }
  return ConsensusError.is(error) && error.retry !== 'never' && error.code !== 'STOPPED' && error.code !== 'FATAL';
}
