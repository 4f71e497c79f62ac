/**
 * Election safety (§5.2, figure 3): each term has at most one leader, elected by a quorum in that term, and each node
 * votes at most once per term, even across restarts. A term starts with a candidate's vote for itself, never with a
 * pre-vote (thesis §9.6). A forged message may also raise the term, but not far enough to exhaust the terms.
 */
import { type HardState, INITIAL_HARD_STATE } from '../../../packages/consensus/src/core/hard-state.ts';
import { COUNTER_MAX, type NodeId, type Term } from '../../../packages/consensus/src/core/ids.ts';
import type { Message } from '../../../packages/consensus/src/core/message.ts';
import type { LogWrite } from '../observation/log-image.ts';
import type { NodeView } from '../observation/node-view.ts';
import { check, type Oracle } from './oracle.ts';
import { holdsQuorum } from './own-quorum.ts';

const LEADER = 'election safety';
const ELECTED = 'leaders are elected';
const VOTE = 'one vote per term';
const BEGUN = 'terms begin with a candidate';

/** Limits on the term that a forged message may cause: absolute (for a node without a membership), and relative. */
const CLAIMED_MAX = 0.75 * COUNTER_MAX;
const CLAIMED_STEP_MAX = 2 ** 32;

export class ElectionSafety implements Oracle {
  readonly #leaders = new Map<Term, { readonly id: NodeId; readonly incarnation: number }>();
  /** Keyed by disk, because a node that lost its disk is a different voter. */
  readonly #votes = new Map<string, HardState>();
  /** The voters for each term and candidate. */
  readonly #voters = new Map<string, Set<NodeId>>();
  /** The highest term that a candidate started or that a forged message could have caused. */
  #begunTerm: Term = 0;

  /** The leaders of `firstTerm` and of all later terms that had one, in the order of their terms. */
  leadersSince(firstTerm: Term): { readonly term: Term; readonly id: NodeId }[] {
    const leaders = [...this.#leaders].map(([term, { id }]) => ({ term, id }));
    return leaders.filter(({ term }) => term >= firstTerm).sort((a, b) => a.term - b.term);
  }

  settled(node: NodeView): void {
    const { core } = node;
    if (core?.role.name === 'leader') {
      this.#claim(node, core.hardState.term);
    }
    // Peers may see a candidate's term before a slow disk has stored it, but not its vote.
    if (core?.role.name === 'candidate') {
      this.#begunTerm = Math.max(this.#begunTerm, core.hardState.term);
    }
  }

  /** Leadership that lasts less than one callback is visible only in the messages sent. */
  sent(node: NodeView, to: NodeId, message: Message): void {
    // The vote itself may never reach the disk. A later durable term is equivalent, since it also prevents a second
    // vote.
    if (message.type === 'vote-response' && message.granted) {
      this.#count(message.term, to, node.id);
    }
    if (message.type === 'append-request' || message.type === 'heartbeat-request') {
      this.#claim(node, message.term);
    }
  }

  forged({ term }: Message): void {
    const reachable = Math.max(CLAIMED_MAX, this.#begunTerm + CLAIMED_STEP_MAX);
    this.#begunTerm = Math.max(this.#begunTerm, Math.min(term, reachable));
  }

  issued({ id }: NodeView, write: LogWrite): void {
    if (write.type !== 'hard-state') {
      return;
    }
    const { term, votedFor } = write.hardState;
    if (votedFor === id) {
      this.#begunTerm = Math.max(this.#begunTerm, term);
    }
    check(
      term <= this.#begunTerm,
      BEGUN,
      () => `node ${id} enters term ${term}, but the highest term started by a candidate is ${this.#begunTerm}`,
    );
  }

  durable(node: NodeView, write: LogWrite): void {
    if (write.type === 'hard-state') {
      this.#vote(node, write.hardState);
    }
  }

  /** The disk may hold writes that were never acknowledged to the previous process. */
  opened(node: NodeView): void {
    this.#vote(node, node.disk.hardState);
  }

  #claim(node: NodeView, term: Term): void {
    const { id, incarnation } = node;
    const known = this.#leaders.get(term);
    if (known === undefined) {
      this.#leaders.set(term, { id, incarnation });
      this.#checkElected(node, term);
    } else if (known.id !== id || known.incarnation !== incarnation) {
      check(
        false,
        LEADER,
        () =>
          `term ${term} has leaders ${known.id} (incarnation ${known.incarnation}) and ${id} (incarnation ${incarnation})`,
      );
    }
  }

  #checkElected({ id, core }: NodeView, term: Term): void {
    const configs = core?.membership.effective.membership.configs ?? [];
    if (configs.length === 0) {
      return;
    }
    const voters = this.#voters.get(`${term}/${id}`) ?? new Set();
    const isElected = holdsQuorum(configs, (voter) => voters.has(voter));
    check(isElected, ELECTED, () => `node ${id} leads term ${term} with the votes of ${[...voters].join(', ')} only`);
  }

  #vote({ id, diskNumber }: NodeView, next: HardState): void {
    const key = `${id}/${diskNumber}`;
    const last = this.#votes.get(key) ?? INITIAL_HARD_STATE;
    const isKept = last.votedFor === null || next.votedFor === last.votedFor;
    const isLegal = next.term > last.term || (next.term === last.term && isKept);
    check(isLegal, VOTE, () => `node ${id} goes from ${describe(last)} to ${describe(next)}`);
    this.#votes.set(key, next);
    if (next.votedFor === null) {
      return;
    }
    this.#count(next.term, next.votedFor, id);
  }

  #count(term: Term, candidate: NodeId, voter: NodeId): void {
    const ballot = `${term}/${candidate}`;
    this.#voters.set(ballot, (this.#voters.get(ballot) ?? new Set()).add(voter));
  }
}

function describe({ term, votedFor }: HardState): string {
  return `term ${term} vote ${String(votedFor)}`;
}
