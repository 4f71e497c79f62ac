/** Whose store this is, and which cluster it joined. */

import { hasTakenOver } from '../base/cluster-id.ts';
import { PeerRefusedError } from '../base/errors.ts';
import type { NodeId } from '../core/ids.ts';
import type { Membership } from '../core/membership/membership.ts';
import type { RuntimeParts } from '../engine/runtime-parts.ts';
import type { LogStore, StoreIdentity } from '../ports/log-store.ts';
import { type BootstrapInfo, type Envelope, type LocalIdentity, PROTOCOL_MAX, PROTOCOL_MIN } from '../ports/network.ts';

type IdentityPorts = Pick<RuntimeParts, 'logStore' | 'random'>;

/** A store that a cluster knows this node by, other than the one it runs with. */
export interface EarlierStore {
  readonly instanceId: string;
  readonly clusterId: string;
}

export class Identity {
  /** What this node tells peers that wait, as it does, for their first membership. */
  founding: BootstrapInfo | null = null;
  readonly #logStore: LogStore;
  readonly #onFailure: (error: unknown) => void;
  readonly #startId: string;
  #stored: StoreIdentity;
  #local: LocalIdentity;
  #earlierStore: EarlierStore | null = null;

  constructor({ logStore, random }: IdentityPorts, stored: StoreIdentity, onFailure: (error: unknown) => void) {
    this.#logStore = logStore;
    this.#startId = random.uniqueId();
    this.#stored = stored;
    this.#local = { ...stored, startId: this.#startId };
    this.#onFailure = onFailure;
  }

  /** The same object until it changes. */
  get local(): LocalIdentity {
    return this.#local;
  }

  /** What this node was before it lost its data, as a member of its cluster told it since the process started. */
  get earlierStore(): EarlierStore | null {
    return this.#earlierStore;
  }

  noteEarlierStore(store: EarlierStore): void {
    this.#earlierStore = store;
  }

  /** Makes this node part of a cluster, once. Resolves when that is durable; a node that can't write it must not go on. */
  async join(clusterId: string): Promise<void> {
    if (this.#stored.clusterId !== null) {
      return;
    }
    this.#stored = { ...this.#stored, clusterId };
    this.#local = { ...this.#stored, startId: this.#startId };
    try {
      await this.#logStore.saveIdentity(this.#stored);
    } catch (error) {
      this.#onFailure(error);
      throw error;
    }
  }

  /**
   * Takes over the cluster id of a peer. Nobody waits: the store keeps the order of writes, so whatever this node
   * promises to that peer is durable only after its identity is.
   */
  adopt(clusterId: string): void {
    this.join(clusterId).catch(() => undefined);
  }
}

/** Decides whether a message is meant for this node. */

/**
 * A wrong address, a recycled one, a wiped or a copied store: each would let a node take part in a cluster that counts
 * on something else. A node without a cluster belongs to whoever means its very store: only a member of a cluster that
 * has it as member knows which one that is.
 * @throws PeerRefusedError
 */
export function checkEnvelope(envelope: Envelope, local: LocalIdentity, membership: Membership): void {
  checkVersion(envelope);
  const { nodeId, instanceId, clusterId } = local;
  // Before all else: a restored node has the id or the address of a lost one, but never its store.
  if (clusterId !== null && envelope.clusterId !== null && hasTakenOver(clusterId, envelope.clusterId)) {
    throw superseded(envelope.from, nodeId, { own: clusterId, other: envelope.clusterId });
  }
  if (envelope.to !== nodeId) {
    throw new PeerRefusedError(
      'node',
      `this is node ${nodeId}, not node ${envelope.to}: correct the address of node ${envelope.to}`,
    );
  }
  // Before the store: that of a stranger differs too, and says nothing about the member that was meant.
  if (clusterId !== null && envelope.clusterId !== null && envelope.clusterId !== clusterId) {
    throw new PeerRefusedError(
      'cluster',
      `node ${nodeId} belongs to cluster ${clusterId}, not to ${envelope.clusterId}: if the address of node ${nodeId} leads ` +
        `to another cluster's node, correct that; if the member itself has these data, give it its own back, or remove it ` +
        'from the cluster and add it as new with an empty store',
    );
  }
  if (envelope.toInstanceId !== instanceId) {
    const otherCause = `If it has its data, the address of node ${nodeId} leads to another process: correct only that`;
    throw new PeerRefusedError(
      'instance',
      `${wrongInstance(nodeId, envelope.toInstanceId, instanceId)}. ${otherCause}`,
    );
  }
  if (clusterId !== null && envelope.clusterId === null) {
    throw stranger(envelope, local, membership);
  }
}

/** Does a member of a cluster mean the store that this node had before it got its new one? */
export function isForEarlierStore(envelope: Envelope, { nodeId, instanceId, clusterId }: LocalIdentity): boolean {
  const isOther = envelope.to === nodeId && envelope.toInstanceId !== instanceId;
  return isOther && clusterId === null && envelope.clusterId !== null;
}

function checkVersion({ from, protocolMin, protocolMax }: Envelope): void {
  if (protocolMin <= PROTOCOL_MAX && protocolMax >= PROTOCOL_MIN) {
    return;
  }
  throw new PeerRefusedError(
    'version',
    `protocol version mismatch: node ${from} speaks ${protocolMin}-${protocolMax}, this node ${PROTOCOL_MIN}-${PROTOCOL_MAX}`,
  );
}

/** One that this cluster has taken over must be told: both may take writes, and look well to whoever asks only one. */
function superseded(
  from: NodeId,
  nodeId: NodeId,
  { own, other }: { readonly own: string; readonly other: string },
): Error {
  return new PeerRefusedError(
    'superseded',
    `cluster ${other} was given up, but node ${from} goes on with it: node ${nodeId} has its data in cluster ${own} since a ` +
      `recovery or a restore, and what either takes now the other lacks. Stop node ${from} and remove its data before it joins ` +
      `again; if its cluster is the one to keep, stop node ${nodeId} and remove it from there`,
  );
}

/**
 * A store without a cluster: a new one, or that of a member that lost its data.
 *
 * Of a sender that belongs to the cluster nothing is asked. Its store may differ from the one this node knows because it
 * was removed and added again, and a node that was away meanwhile can only learn that from such a leader. Nobody counts
 * for more than they are by asking: votes and acknowledgements are answers, and every question names the store it is
 * for.
 */
function stranger(
  { from, fromInstanceId }: Envelope,
  { nodeId, clusterId }: LocalIdentity,
  { nodes }: Membership,
): Error {
  const known = nodes.get(from)?.instanceId;
  if (known !== undefined && known !== fromInstanceId) {
    return new PeerRefusedError('instance', wrongInstance(from, known, fromInstanceId));
  }
  return new PeerRefusedError('cluster', `node ${from} belongs to no cluster yet, node ${nodeId} to ${clusterId}`);
}

function wrongInstance(nodeId: NodeId, expected: string, actual: string): string {
  return (
    `node ${nodeId} was added with store ${expected}, but runs with store ${actual}: its data was lost or exchanged. ` +
    `Remove node ${nodeId} from the cluster and add it as new, or give it its own data back`
  );
}
