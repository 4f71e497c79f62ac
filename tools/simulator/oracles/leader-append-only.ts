/** Leader append-only (§5.3, figure 3): a leader never overwrites or removes entries in its log. */
import type { LogIndex, NodeId, Term } from '../../../packages/consensus/src/core/ids.ts';
import type { NodeView } from '../observation/node-view.ts';
import { check, type Oracle } from './oracle.ts';

const PROPERTY = 'leader append-only';

/** A leader and the end of its log when it was last observed. */
interface SeenLeader {
  readonly incarnation: number;
  readonly term: Term;
  lastIndex: LogIndex;
  lastTerm: Term | null;
}

export class LeaderAppendOnly implements Oracle {
  readonly #leaders = new Map<NodeId, SeenLeader>();

  settled({ id, incarnation, core }: NodeView): void {
    if (core?.role.name !== 'leader') {
      if (this.#leaders.size > 0) {
        this.#leaders.delete(id);
      }
      return;
    }
    const { log, hardState } = core;
    const seen = this.#leaders.get(id);
    const now = { incarnation, term: hardState.term, lastIndex: log.lastIndex, lastTerm: log.termAt(log.lastIndex) };
    if (seen === undefined || seen.incarnation !== incarnation || seen.term !== now.term) {
      this.#leaders.set(id, now);
      return;
    }
    if (seen.lastIndex === now.lastIndex && seen.lastTerm === now.lastTerm) {
      return;
    }
    const isKept = seen.lastIndex <= log.purged.index || log.termAt(seen.lastIndex) === seen.lastTerm;
    check(isKept, PROPERTY, () => `leader ${id} of term ${now.term} lost ${String(seen.lastTerm)}:${seen.lastIndex}`);
    seen.lastIndex = now.lastIndex;
    seen.lastTerm = now.lastTerm;
  }
}
