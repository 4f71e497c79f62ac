/** Appends application requests to the leader's log (§5.3). */

import { ENTRY_OVERHEAD_BYTES, type Entry, normalEntry } from '../entry.ts';
import { logId, NO_LOG_ID } from '../ids.ts';
import type { Leader } from '../leader/leader.ts';
import type { ProposalRejection } from '../rejection.ts';
import { appendToLog } from '../role/append.ts';
import { nextTimeMs } from '../role/log-time.ts';
import { notLeader } from '../role/transition.ts';
import type { Core } from '../state.ts';

/** Appends the payloads in order until `maxUncommittedBytes` is reached, and rejects the rest. */
export function handlePropose(core: Core, payloads: readonly Uint8Array[]): void {
  const { state, out } = core;
  const rejection = checkAcceptsProposals(core);
  if (rejection !== null || state.role.name !== 'leader') {
    out.add({ type: 'proposed', accepted: 0, firstLogId: NO_LOG_ID, rejection: rejection ?? notLeader(core) });
    return;
  }
  const { leader } = state.role;
  const firstLogId = logId(leader.term, state.log.lastIndex + 1);
  const timeMs = nextTimeMs(core, leader);
  let uncommittedBytes = uncommitted(core, leader);
  const entries: Entry[] = [];
  for (const payload of payloads) {
    const bytes = payload.byteLength + ENTRY_OVERHEAD_BYTES;
    if (uncommittedBytes > 0 && uncommittedBytes + bytes > core.options.maxUncommittedBytes) {
      break;
    }
    uncommittedBytes += bytes;
    entries.push(normalEntry(logId(leader.term, firstLogId.index + entries.length), timeMs, payload));
  }
  if (entries.length > 0) {
    appendToLog(core, entries);
  }
  const accepted = entries.length;
  out.add({
    type: 'proposed',
    accepted,
    firstLogId,
    rejection: accepted === payloads.length ? null : overLimit(core, uncommittedBytes),
  });
}

function checkAcceptsProposals(core: Core): ProposalRejection | null {
  const { role, transfer } = core.state;
  if (role.name !== 'leader') {
    return notLeader(core);
  }
  if (transfer !== null) {
    return { code: 'transfer-in-progress', to: transfer.to };
  }
  return null;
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
