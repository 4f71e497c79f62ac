/**
 * A node that promised a leader not to vote does not vote, even for itself, until the promise expires, unless that
 * leader requested the election (thesis §3.10, §4.2.3). Lease reads depend on this (thesis §6.4.1).
 */
import type { NodeId, Term } from '../../../packages/consensus/src/core/ids.ts';
import type { Message } from '../../../packages/consensus/src/core/message.ts';
import type { LogWrite } from '../observation/log-image.ts';
import type { NodeView } from '../observation/node-view.ts';
import { check, type Oracle } from './oracle.ts';

const PROPERTY = 'promises are kept';

export class KeptPromises implements Oracle {
  /** The elections that a leader requested, by candidate and term. */
  readonly #requested = new Set<string>();
  readonly #claimedTerms = new Set<Term>();
  /** The last vote of each disk. */
  readonly #votes = new Map<string, string>();

  /** True if the leader of the previous term has asked this node to take over. */
  wasRequested(candidate: NodeId, term: Term): boolean {
    return this.#requested.has(`${candidate} in term ${term}`);
  }

  sent(_node: NodeView, to: NodeId, message: Message): void {
    if (message.type === 'timeout-now') {
      this.#requested.add(`${to} in term ${message.term + 1}`);
    }
  }

  /** A non-member that was accepted as leader can request an election too. */
  forged({ type, term }: Message): void {
    if (type === 'timeout-now') {
      this.#claimedTerms.add(term + 1);
    }
  }

  issued({ id, diskNumber, core, promiseLeftMs }: NodeView, write: LogWrite): void {
    if (write.type !== 'hard-state' || write.hardState.votedFor === null) {
      return;
    }
    const disk = `${id}/${diskNumber}`;
    const vote = `${write.hardState.votedFor} in term ${write.hardState.term}`;
    const isNew = this.#votes.get(disk) !== vote;
    this.#votes.set(disk, vote);
    // If the node follows a leader again, its current promise is to that new leader.
    const isRequested = this.#requested.has(vote) || this.#claimedTerms.has(write.hardState.term);
    const isKept = promiseLeftMs <= 0 || core === null || core.leaderId !== null || isRequested;
    check(
      !isNew || isKept,
      PROPERTY,
      () => `node ${id} votes for ${vote}, ${promiseLeftMs} ms before its promise expires`,
    );
  }
}
