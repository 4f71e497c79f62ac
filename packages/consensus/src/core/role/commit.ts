/** The leader's commit rule (§5.3, §5.4.2), and advancing the commit index on any node. */

import type { LogIndex } from '../ids.ts';
import type { Leader } from '../leader/leader.ts';
import { quorumValue } from '../quorum.ts';
import type { Core } from '../state.ts';
import { updateRole } from './transition.ts';

/**
 * Commits the entries that are durable on a majority of every voter set. The leader counts only its own durable
 * entries, like any other voter. An entry from an earlier term is committed only indirectly, by committing an entry of
 * the current term (§5.4.2, figure 8). Returns true if the commit index advanced.
 */
export function commitAcknowledged(core: Core, leader: Leader): boolean {
  if (!leader.isCommitDirty) {
    return false;
  }
  leader.isCommitDirty = false;
  const { state } = core;
  const { configs } = state.membership.effective.membership;
  const index = quorumValue(configs, (id) =>
    id === state.nodeId ? state.durableIndex : (leader.progress.get(id)?.matchIndex ?? 0),
  );
  if (index <= state.commitIndex || state.log.termAt(index) !== leader.term) {
    return false;
  }
  leader.isNoticeDue = true;
  return commitTo(core, index);
}

/**
 * Advances the commit index and emits the resulting effects. Returns true if it advanced. An entry is committed whole,
 * so an index within one, which a faulty peer may have sent, commits only the entries before it.
 */
export function commitTo(core: Core, upTo: LogIndex): boolean {
  const { state } = core;
  const index = upTo <= state.commitIndex ? upTo : state.sizes.roundDown(upTo);
  if (index <= state.commitIndex) {
    return false;
  }
  const logId = state.log.logIdAt(index);
  if (logId === null) {
    return false;
  }
  state.commitIndex = index;
  const hasCommittedMembership = state.membership.commitTo(index);
  if (hasCommittedMembership) {
    core.out.add({ type: 'membership-effective', membership: state.membership.committed, isCommitted: true });
    updateRole(core);
  }
  core.out.add({ type: 'commit', logId });
  return true;
}
