/** The request that the core's caller may place before a leader's next entry. See `CoreOptions.takePreamble`. */

import { normalEntry } from '../entry.ts';
import { logId } from '../ids.ts';
import type { Leader } from '../leader/leader.ts';
import type { Core } from '../state.ts';
import { appendToLog } from './append.ts';
import { nextTimeMs } from './log-time.ts';

/** Returns true if it has appended an entry. */
export function appendPreamble(core: Core, leader: Leader, nextBatch: Uint8Array | null): boolean {
  const { membership, log } = core.state;
  const payload = core.options.takePreamble?.(leader.term, membership.effective.membership, nextBatch) ?? null;
  if (payload === null) {
    return false;
  }
  appendToLog(core, [normalEntry(logId(leader.term, log.lastIndex + 1), nextTimeMs(core, leader), payload)]);
  return true;
}
