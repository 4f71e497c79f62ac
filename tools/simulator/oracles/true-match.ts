/**
 * A leader's `matchIndex` is accurate (figure 2): all entries up to it are on the peer's disk, as long as the peer
 * follows no later leader and still has the disk that it had when replication began.
 */
import type { LogIndex, NodeId, Term } from '../../../packages/consensus/src/core/ids.ts';
import type { NodeView, ProgressView } from '../observation/node-view.ts';
import { check, type Oracle } from './oracle.ts';

const PROPERTY = 'match indexes are accurate';

/** One replication stream from a leader to a peer. */
interface Stream {
  readonly incarnation: number;
  readonly term: Term;
  readonly epoch: number;
  /** The peer's disk when the stream was first observed. */
  readonly diskNumber: number;
  readonly tailLosses: number;
  matchIndex: LogIndex;
}

export class TrueMatch implements Oracle {
  readonly #nodeOf: (id: NodeId) => NodeView | undefined;
  readonly #streams = new Map<NodeId, Map<NodeId, Stream>>();

  constructor(nodeOf: (id: NodeId) => NodeView | undefined) {
    this.#nodeOf = nodeOf;
  }

  settled(node: NodeView): void {
    const progress = node.core?.role.leader?.progress;
    if (progress === undefined) {
      return;
    }
    for (const [peer, { epoch, matchIndex }] of progress) {
      this.#check(node, peer, { epoch, matchIndex });
    }
  }

  /** A new epoch may start without any other change on the leader, and the peer's disk must be recorded then. */
  sent(node: NodeView, to: NodeId): void {
    const progress = node.core?.role.leader?.progress.get(to);
    if (progress !== undefined) {
      this.#check(node, to, progress);
    }
  }

  #check(leader: NodeView, peerId: NodeId, { epoch, matchIndex }: ProgressView): void {
    const peer = this.#nodeOf(peerId);
    const term = leader.core?.hardState.term ?? 0;
    if (peer === undefined) {
      return;
    }
    const stream = this.#streamTo(leader, peer, { term, epoch });
    if (stream.matchIndex === matchIndex) {
      return;
    }
    stream.matchIndex = matchIndex;
    const isSameLog = peer.diskNumber === stream.diskNumber && peer.tailLosses === stream.tailLosses;
    const isComparable = isSameLog && peer.log.hardState.term <= term;
    const matchTerm = leader.core?.log.termAt(matchIndex) ?? null;
    if (!isComparable || matchTerm === null) {
      return;
    }
    const isHeld = peer.disk.covers({ term: matchTerm, index: matchIndex });
    check(isHeld, PROPERTY, () => {
      return `leader ${leader.id} of term ${term} assumes that ${peerId} has ${matchTerm}:${matchIndex}; it has ${peer.disk.describe()}`;
    });
  }

  #streamTo(
    { id, incarnation }: NodeView,
    peer: NodeView,
    now: { readonly term: Term; readonly epoch: number },
  ): Stream {
    const streams = this.#streams.getOrInsertComputed(id, () => new Map<NodeId, Stream>());
    const known = streams.get(peer.id);
    const isSame = known?.incarnation === incarnation && known.term === now.term && known.epoch === now.epoch;
    if (isSame) {
      return known;
    }
    const stream: Stream = {
      incarnation,
      ...now,
      diskNumber: peer.diskNumber,
      tailLosses: peer.tailLosses,
      matchIndex: 0,
    };
    streams.set(peer.id, stream);
    return stream;
  }
}
