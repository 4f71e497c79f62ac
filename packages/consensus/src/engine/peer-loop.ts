/** The loop between the core and the other nodes: where they are, the lines to them, and what is asked over these. */

import { CopiedStore } from '../cluster/copied-store.ts';
import { Drains } from '../cluster/drains.ts';
import { MovedMembers } from '../cluster/moved-members.ts';
import type { OutgoingMessage } from '../core/effect.ts';
import type { LogIndex, NodeId } from '../core/ids.ts';
import type { PeerConnection } from '../ports/network.ts';
import { Forwarder } from '../rpc/forwarding.ts';
import { isFollowing } from '../rpc/is-following.ts';
import type { Host } from './host.ts';
import { Peers } from './peers.ts';
import type { LeaderHint } from './rejection-error.ts';

export class PeerLoop {
  readonly moved: MovedMembers;
  readonly lines: Peers;
  readonly forwarder: Forwarder;
  readonly drains: Drains;
  readonly copiedStore: CopiedStore;
  readonly connection = (peer: NodeId): PeerConnection | null => this.lines.connection(peer);
  readonly leaderHint = (): LeaderHint => this.moved.locateLeader(this.#host.group.status);
  readonly #host: Host;

  /** `onTooLarge` hears of an entry that a peer does not take, however it is sent. */
  constructor(host: Host, onTooLarge: (index: LogIndex) => void) {
    const { group, config, post } = host;
    const { connection } = this;
    this.#host = host;
    this.moved = new MovedMembers({ ...host, onMoved: () => this.sync() });
    this.lines = new Peers({
      ...host,
      configs: () => group.status.membership.membership.configs,
      isCurrent: ({ term }) => group.core.isLeader && group.status.term === term,
      locate: (id, node) => this.moved.locate(id, node),
      onMessage: (from, message) => post({ type: 'message', from, message, replyId: 0 }),
      onSent: ({ to, epoch, fromIndex, isUnsized }, toIndex) => {
        // The core does not know the sizes of entries from before its start, and waits to hear where the append ended.
        if (isUnsized) {
          post({ type: 'replicated', to, epoch, fromIndex, toIndex });
        }
      },
      onLost: (peer) => post({ type: 'peer-unreachable', peer }),
      onTooLarge,
      onReadFailure: host.fail,
    });
    const { calls, proposals, reads, backlog } = group;
    this.forwarder = new Forwarder({
      ...host,
      calls,
      proposals,
      reads,
      connection,
      hint: this.leaderHint,
      isFollowing: (peer) => isFollowing(group.core, config, peer),
      onLeaderBusy: (error) => backlog.onLeaderBusy(error),
    });
    this.drains = new Drains({ ...host, connection });
    this.copiedStore = new CopiedStore(host);
  }

  /** A reply goes back the way its question came; anything else goes over this node's line to the peer. */
  send({ to, message, replyId }: OutgoingMessage): void {
    if (replyId === 0 || !this.#host.group.calls.answer(replyId, message)) {
      this.lines.send(to, message);
    }
  }

  /** Opens lines to new members. One that left keeps its line while the leader still has something to tell it. */
  sync(): void {
    const { core, status } = this.#host.group;
    const known = core.peers();
    this.lines.sync(status.membership.membership.nodes, (peer) => known.has(peer));
  }
}
