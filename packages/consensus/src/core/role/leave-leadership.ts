/** Stepping down. */
import type { Core } from '../context.ts';
import type { NodeId } from '../ids.ts';
import type { Leader } from '../leader/leader.ts';
import { commitAcknowledged } from './commit.ts';
import { notLeader } from './own-role.ts';
import { settleTransfer } from './settle-transfer.ts';

/** Answers the calls that the core holds for this leader. The runtime settles the rest on `role-changed`. */
export function leaveLeadership(core: Core, leader: Leader, leaderId: NodeId | null): void {
  const { state, out } = core;
  commitAcknowledged(core, leader);
  for (const id of leader.reads.drain()) {
    out.add({ type: 'read-rejected', id, rejection: notLeader(core, leaderId) });
  }
  for (const { id } of leader.queuedChanges.splice(0)) {
    out.add({ type: 'membership-rejected', id, rejection: notLeader(core, leaderId) });
  }
  if (state.transfer !== null && !state.transfer.timeoutNowSent) {
    settleTransfer(core, leaderId);
  }
}
