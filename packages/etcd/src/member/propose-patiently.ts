import { BusyError, type Session } from 'zlayer-consensus';
import type { Request, Response } from 'zlayer-coordination';
import { pause } from '../system/timers.ts';

const PAUSE_MS = 20;

/** A leader that hands over takes nothing more: whoever asks waits for the next one, as when a leader is lost. */
export async function proposePatiently(
  session: Pick<Session<Request, Response>, 'propose'>,
  request: Request,
  options: { readonly timeoutMs: number; readonly signal?: AbortSignal | undefined },
): Promise<Response> {
  for (let waitedMs = 0; ; waitedMs += PAUSE_MS) {
    try {
      return await session.propose(request, options);
    } catch (error) {
      if (!(error instanceof BusyError && error.limit === 'transfer') || waitedMs >= options.timeoutMs) {
        throw error;
      }
    }
    await pause(PAUSE_MS);
  }
}
