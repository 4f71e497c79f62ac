/**
 * Finds a plain `apply` that stores `new Date()`, even rounded to a day, on which all nodes of a test agree. The real run
 * keeps the real `Date`, so the requests are replayed on spare state machines with a substitute.
 */

import type { MemoryStateOptions } from 'zlayer-consensus';
import type { Clock, Timers } from 'zlayer-consensus/ports';
import { MemStateMachine } from 'zlayer-consensus/storage/memory';
import { differenceOf } from '../difference.ts';
import type { AppliedRequests } from './applied-requests.ts';
import { ApplyGuard } from './apply-guard.ts';
import { replay } from './replay.ts';

const ignore = (): void => undefined;

/** @throws TypeError if the state after `lastIndex` depends on the date on which the requests are applied */
export async function checkDates<State, Request, Response>(
  release: MemoryStateOptions<State, Request, Response>,
  process: Clock & Timers,
  { applied, lastIndex }: { readonly applied: AppliedRequests; readonly lastIndex: number },
): Promise<void> {
  const uses: TypeError[] = [];
  const guard = new ApplyGuard({ onViolation: ignore, onSuspicion: (error) => uses.push(error) });
  const stateAfterReplay = async (isShifted: boolean): Promise<State> => {
    const apply = guard.withSubstituteDate(release.apply, isShifted);
    const spare = new MemStateMachine({ ...release, clock: process, timers: process, apply });
    if (applied.isSupportedBy(spare)) {
      await spare.open();
      // Only an application has commands that need an earlier release.
      const requests = applied.upTo(lastIndex).map((request) => ({ ...request, command: null }));
      await replay(spare, requests, { openEarlier: async () => spare, onMistake: ignore }).finally(() => spare.close());
    }
    return spare.state;
  };
  const shifted = await stateAfterReplay(true);
  const [use] = uses;
  const difference = use === undefined ? null : differenceOf(shifted, await stateAfterReplay(false));
  if (difference !== null) {
    throw new TypeError(`${use?.message}. A replay on another date has another state: ${difference}`);
  }
}
