/** Term, vote and promise: what a node must not forget (figure 2, thesis §6.4.1). */
import type { Core } from '../context.ts';
import type { HardState } from '../hard-state.ts';

/** Also stores the longest promise: the next one, or what remains of one from before a restart. */
export function saveHardState(core: Core, changes: Partial<Omit<HardState, 'promiseMs'>>): void {
  const { term, votedFor, lostUpTo } = { ...core.state.hardState, ...changes };
  const openMs = Math.ceil(core.state.promisedUntilMs - core.time.nowMs);
  const hardState = { term, votedFor, promiseMs: Math.max(core.options.electionTimeoutMinMs, openMs), lostUpTo };
  if (term > core.state.hardState.term) {
    core.state.termLeaderId = null;
  }
  core.state.hardState = hardState;
  core.out.saveHardState(hardState);
}
