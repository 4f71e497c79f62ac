/** Appending to and truncating the local log, including the effect on the membership. */

import { type Entry, entryBytes, lastIndexOf } from '../entry.ts';
import type { LogIndex } from '../ids.ts';
import { invariant } from '../invariants.ts';
import type { Core } from '../state.ts';
import { updateRole } from './transition.ts';

/** Appends one or more entries. A membership takes effect at once (§6). */
export function appendToLog(core: Core, entries: readonly Entry[]): void {
  const { state, out } = core;
  out.append(entries);
  for (const entry of entries) {
    // Less than the entry's count if the log is empty and was purged up to an index within the entry.
    const count = lastIndexOf(entry) - state.log.lastIndex;
    state.log.append(entry.logId.term, count);
    state.sizes.append(entryBytes(entry), count);
    state.lastTimeMs = Math.max(state.lastTimeMs, entry.timeMs);
    if (entry.membership !== null) {
      state.membership.append({ logId: entry.logId, membership: entry.membership });
      out.add({ type: 'membership-effective', membership: state.membership.effective, isCommitted: false });
      updateRole(core);
    }
  }
}

/** Removes `fromIndex` and all later entries, and rolls back any membership among them (thesis §4.1). */
export function truncateLog(core: Core, fromIndex: LogIndex): void {
  const { state, out } = core;
  if (fromIndex > state.log.lastIndex) {
    return;
  }
  invariant(
    fromIndex > state.commitIndex,
    'I3',
    () => `truncating committed entries from ${fromIndex}, commit ${state.commitIndex}`,
  );
  invariant(state.role.name !== 'leader', 'I9', () => `a leader tried to truncate its own log from index ${fromIndex}`);
  state.log.truncateFrom(fromIndex);
  state.sizes.truncateFrom(fromIndex);
  out.truncate(fromIndex);
  state.durableIndex = state.durable.index();
  state.verifiedIndex = Math.min(state.verifiedIndex, fromIndex - 1);
  const isMembershipRolledBack = state.membership.truncateFrom(fromIndex);
  if (!isMembershipRolledBack) {
    return;
  }
  const isCommitted = state.membership.effective === state.membership.committed;
  out.add({ type: 'membership-effective', membership: state.membership.effective, isCommitted });
  updateRole(core);
}
