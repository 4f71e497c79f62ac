/** Any answer in the leader's term proves that the peer still follows it. */
import type { Core } from '../context.ts';
import type { Leader } from './leader.ts';
import { promiseEndMs } from './lease.ts';
import type { Progress } from './progress.ts';

/** The peer's promise began when it received the round, so no earlier than the round was sent. */
export function noteContact(
  core: Core,
  leader: Leader,
  progress: Progress,
  { round, promiseMs }: { readonly round: number; readonly promiseMs: number },
): void {
  progress.contactMs = core.time.nowMs;
  progress.isUnreachable = false;
  if (round <= progress.ackedRound || round > leader.rounds.current) {
    return;
  }
  progress.ackedRound = round;
  const endMs = promiseEndMs(core, leader.rounds.sentMs(round), promiseMs);
  progress.promisedUntilMs = Math.max(progress.promisedUntilMs, endMs);
}
