/** What a node offers to its peers, and to clients, through the network adapters. */

import { PeerRefusedError, ProtocolError } from '../base/errors.ts';
import type { CopiedStore } from '../cluster/copied-store.ts';
import { callBack } from '../cluster/handshake.ts';
import { checkEnvelope, isForEarlierStore } from '../cluster/identity.ts';
import type { MovedMembers } from '../cluster/moved-members.ts';
import type { NodeId } from '../core/ids.ts';
import type { Membership } from '../core/membership/membership.ts';
import type { Message } from '../core/message.ts';
import type { NodeContext } from '../engine/context.ts';
import {
  type Envelope,
  type HandshakeResponse,
  type InboundHandler,
  isClientId,
  type LocalIdentity,
  type Peer,
  type PeerRequest,
  type PeerResponse,
} from '../ports/network.ts';

/** A caller may name itself as it likes. */
const TOLD_MAX = 100;

export interface InboundParts
  extends Pick<
    NodeContext,
    | 'nodeId'
    | 'config'
    | 'timers'
    | 'network'
    | 'logger'
    | 'identity'
    | 'events'
    | 'stopped'
    | 'group'
    | 'stateMachine'
    | 'post'
  > {
  readonly peers: { readonly moved: MovedMembers; readonly copiedStore: CopiedStore };
  readonly request: (from: NodeId, request: PeerRequest, signal: AbortSignal) => Promise<PeerResponse>;
}

export class Inbound implements InboundHandler {
  readonly #parts: InboundParts;
  /** Nodes of a cluster that this one has taken over, and that were refused. */
  readonly #superseded = new Set<NodeId>();

  constructor(parts: InboundParts) {
    this.#parts = parts;
  }

  identity(): LocalIdentity {
    return this.#parts.identity.local;
  }

  handshakeResponse(): HandshakeResponse {
    const { identity, peers, stateMachine } = this.#parts;
    const { nodes } = this.#membership;
    const members = new Map([...nodes].map(([id, node]) => [id, node.instanceId]));
    const addresses = [...nodes].map(([id, node]) => peers.moved.locate(id, node).addr);
    return { ...identity.local, members, addresses, founding: identity.founding, versions: stateMachine.versions };
  }

  async callBack(caller: Peer, { signal }: { readonly signal: AbortSignal }): Promise<void> {
    this.#assertRunning();
    await callBack(this.#parts, caller, signal);
    await this.#parts.peers.moved.onFound(caller, caller.addr);
  }

  admit(envelope: Envelope): void {
    const { identity, peers } = this.#parts;
    this.#assertRunning();
    const { local } = identity;
    // One that is meant for another member is its own: it looks for that member where this node is now.
    const isOwnId = envelope.from === local.nodeId && envelope.to === local.nodeId;
    if (isOwnId && envelope.fromInstanceId === local.instanceId) {
      peers.copiedStore.met('which sent a message to this one');
      throw new PeerRefusedError('instance', `another process runs as node ${local.nodeId} with a copy of its store`);
    }
    if (isClientId(envelope.from) && local.clusterId === null) {
      // It can't tell this node where it belongs: only a member can.
      throw new PeerRefusedError('cluster', `node ${local.nodeId} belongs to no cluster yet: ask another one`);
    }
    const { toInstanceId: instanceId, clusterId } = envelope;
    if (clusterId !== null && isForEarlierStore(envelope, local)) {
      identity.noteEarlierStore({ instanceId, clusterId });
    }
    try {
      checkEnvelope(envelope, local, this.#membership);
    } catch (error) {
      if (error instanceof PeerRefusedError && error.reason === 'superseded') {
        this.#tellOf(envelope.from, error);
      }
      throw error;
    }
    if (local.clusterId === null && envelope.clusterId !== null) {
      identity.adopt(envelope.clusterId);
    }
  }

  receive(from: NodeId, message: Message, reply: (message: Message) => void): void {
    if (this.#parts.stopped() !== null || isClientId(from)) {
      return;
    }
    const isQuestion = message.type.endsWith('-request');
    const replyId = isQuestion ? this.#parts.group.calls.registerPeerRequest(reply) : 0;
    this.#parts.post({ type: 'message', from, message, replyId });
  }

  async request(
    from: NodeId,
    request: PeerRequest,
    { signal }: { readonly signal: AbortSignal },
  ): Promise<PeerResponse> {
    this.#assertRunning();
    if (isClientId(from)) {
      if (request.type !== 'call') {
        throw new ProtocolError(`a client may not ask for ${request.type}`);
      }
    } else if (request.type !== 'snapshot' && !this.#membership.nodes.has(from)) {
      // A new node learns only from its first snapshot who is a member.
      throw new PeerRefusedError('node', `node ${from} is no member of this cluster: its clients must ask a member`);
    }
    return await this.#parts.request(from, request, signal);
  }

  /** A node goes on with the cluster whose data this one took over. Told once for each: it goes on asking. */
  #tellOf(peer: NodeId, error: PeerRefusedError): void {
    const { nodeId, logger, events } = this.#parts;
    if (this.#superseded.has(peer)) {
      return;
    }
    if (this.#superseded.size >= TOLD_MAX) {
      this.#superseded.clear();
    }
    this.#superseded.add(peer);
    logger.error({ nodeId, peer }, error.message);
    events.emit({ type: 'peer-refused', peer, error });
  }

  get #membership(): Membership {
    return this.#parts.group.status.membership.membership;
  }

  #assertRunning(): void {
    const stopped = this.#parts.stopped();
    if (stopped !== null) {
      throw stopped;
    }
  }
}
