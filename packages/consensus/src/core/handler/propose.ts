/** Appends application requests to the leader's log (§5.3). */

import { entryBytes, MAX_ENTRY_COUNT, normalEntry } from '../entry.ts';
import { logId, NO_LOG_ID } from '../ids.ts';
import type { Leader } from '../leader/leader.ts';
import type { ProposalRejection } from '../rejection.ts';
import { appendToLog } from '../role/append.ts';
import { nextTimeMs } from '../role/log-time.ts';
import { appendPreamble } from '../role/preamble.ts';
import { notLeader } from '../role/transition.ts';
import type { Core } from '../state.ts';

/**
 * Appends a batch as one entry, or rejects all of it. A batch of any size is accepted if nothing is uncommitted. After
 * a rejection, the later batches of the step are rejected too, so that a small one cannot overtake its predecessor.
 */
export function handlePropose(core: Core, payload: Uint8Array, count: number): void {
  const { state, out } = core;
  if (!Number.isInteger(count) || count < 1 || count > MAX_ENTRY_COUNT) {
    throw new RangeError(`a batch must have 1 to ${MAX_ENTRY_COUNT} requests, not ${count}`);
  }
  const rejection = checkAcceptsProposals(core);
  if (rejection !== null || state.role.name !== 'leader') {
    out.add({ type: 'proposed', firstLogId: NO_LOG_ID, rejection: rejection ?? notLeader(core) });
    return;
  }
  const { leader } = state.role;
  const uncommittedBytes = uncommitted(core, leader);
  appendPreamble(core, leader, payload);
  const firstLogId = logId(leader.term, state.log.lastIndex + 1);
  const entry = normalEntry(firstLogId, nextTimeMs(core, leader), payload, count);
  const exceedsLimit = uncommittedBytes + entryBytes(entry) > core.options.maxUncommittedBytes;
  if (uncommittedBytes > 0 && exceedsLimit) {
    out.isLogFull = true;
  }
  if (out.isLogFull) {
    out.add({ type: 'proposed', firstLogId: NO_LOG_ID, rejection: overLimit(core, uncommittedBytes) });
    return;
  }
  appendToLog(core, [entry]);
  out.add({ type: 'proposed', firstLogId, rejection: null });
}

function checkAcceptsProposals(core: Core): ProposalRejection | null {
  const { role, transfer } = core.state;
  if (role.name !== 'leader') {
    return notLeader(core);
  }
  if (transfer !== null) {
    return { code: 'transfer-in-progress', to: transfer.to };
  }
  return role.leader.time.split;
}

/** Returns the uncommitted bytes that this leader appended, or the limit if some of the sizes are no longer known. */
function uncommitted(core: Core, { blankIndex }: Leader): number {
  const { sizes, commitIndex, log } = core.state;
  const fromIndex = Math.max(commitIndex + 1, blankIndex);
  return sizes.bytesBetween(fromIndex, log.lastIndex + 1) ?? core.options.maxUncommittedBytes;
}

function overLimit(core: Core, uncommittedBytes: number): ProposalRejection {
  return { code: 'too-many-uncommitted-bytes', limitBytes: core.options.maxUncommittedBytes, uncommittedBytes };
}
