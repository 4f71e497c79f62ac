/**
 * A node that promised a leader to keep still votes for nobody before that time is over, not even for itself, unless
 * the leader asked for the election (thesis §3.10, §4.2.3). Lease reads rest on it (thesis §6.4.1).
 */
import type { NodeId, Term } from '../../../packages/consensus/src/core/ids.ts';
import type { Message } from '../../../packages/consensus/src/core/message.ts';
import type { LogWrite } from '../observation/log-image.ts';
import type { NodeView } from '../observation/node-view.ts';
import { check, type Oracle } from './oracle.ts';

const PROPERTY = 'promises are kept';

export class KeptPromises implements Oracle {
  /** Terms for which a leader asked, and whom. */
  readonly #askedFor = new Set<string>();
  readonly #claimedTerms = new Set<Term>();
  /** The last vote of each disk. */
  readonly #votes = new Map<string, string>();

  sent(_node: NodeView, to: NodeId, message: Message): void {
    if (message.type === 'timeout-now') {
      this.#askedFor.add(`${to} in term ${message.term + 1}`);
    }
  }

  /** A node that was taken for the leader may ask for it, too. */
  forged({ type, term }: Message): void {
    if (type === 'timeout-now') {
      this.#claimedTerms.add(term + 1);
    }
  }

  issued({ id, diskNumber, core, quietMs }: NodeView, write: LogWrite): void {
    if (write.type !== 'hard-state' || write.hardState.votedFor === null) {
      return;
    }
    const disk = `${id}/${diskNumber}`;
    const vote = `${write.hardState.votedFor} in term ${write.hardState.term}`;
    const isNew = this.#votes.get(disk) !== vote;
    this.#votes.set(disk, vote);
    // A node that follows a leader again by now promised it that.
    const isAskedFor = this.#askedFor.has(vote) || this.#claimedTerms.has(write.hardState.term);
    const isKept = quietMs <= 0 || core === null || core.leaderId !== null || isAskedFor;
    check(!isNew || isKept, PROPERTY, () => `node ${id} votes for ${vote}, ${quietMs} ms before it may`);
  }
}
