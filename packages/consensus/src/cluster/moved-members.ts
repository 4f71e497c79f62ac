/**
 * Finds members that are no more where the log says, above all when all of them moved and none can tell the others.
 *
 * A node that hears no leader asks at every address it knows, and asks to be called back at its own. A node that
 * answers there is the member that it claims to be if it has that member's store, which the membership names; so each
 * finds out where the other is. The lines move, a leader is elected as ever, and it notes the new addresses in the log.
 * No vote and no entry counts other than before: an address is only a way to a store.
 *
 * An answer may also show that this node is no member any more, or that there is a second cluster.
 */
import { withTimeout } from '../base/deadline.ts';
import { PeerRefusedError } from '../base/errors.ts';
import type { NodeId } from '../core/ids.ts';
import type { BasicNode } from '../core/membership/membership.ts';
import type { Status } from '../core/status.ts';
import type { Group } from '../engine/group.ts';
import type { LeaderHint } from '../engine/rejection-error.ts';
import type { RuntimeParts } from '../engine/runtime-parts.ts';
import type { HandshakeResponse, LocalIdentity, Peer } from '../ports/network.ts';
import type { Events } from '../telemetry/events.ts';
import type { Health } from '../telemetry/health.ts';

/** What a node learns about its own cluster from how another one introduces itself. */

/**
 * Restoring one backup on several nodes, or recovering several survivors, makes as many clusters. Each of them looks well,
 * and takes writes that the others lack. `null` when there is no such thing here.
 */
export function secondCluster(own: LocalIdentity, found: HandshakeResponse, address: string): string | null {
  const { clusterId, clusterName } = own;
  const isOther = found.clusterId !== null && found.members.size > 0 && found.clusterId !== clusterId;
  if (clusterId === null || !isOther || found.clusterName !== clusterName) {
    return null;
  }
  return (
    `there are two clusters '${clusterName}': node ${found.nodeId} at ${address} is of ${found.clusterId}, node ` +
    `${own.nodeId} of ${clusterId}, and what one takes the other lacks. Decide which one is to stay, stop the nodes of the ` +
    'other, remove their data, and add them as new'
  );
}

/** Nobody tells a node that was removed while it was down. `null` when it is a member there, too. */
export function removal(own: LocalIdentity, found: HandshakeResponse, address: string): string | null {
  const { nodeId, instanceId, clusterId } = own;
  const isSame = clusterId !== null && found.clusterId === clusterId && found.members.size > 0;
  if (!isSame || found.members.get(nodeId) === instanceId) {
    return null;
  }
  const members = [...found.members.keys()].join(', ');
  const what = found.members.has(nodeId) ? `has node ${nodeId} with another store` : `has the members ${members}`;
  return (
    `the cluster ${what}, as node ${found.nodeId} at ${address} says: if this one was removed, stop its process, or add ` +
    'it again on the leader'
  );
}

type Ports = 'nodeId' | 'address' | 'clock' | 'timers' | 'network' | 'config' | 'logger';

export interface MovedMembersParts extends Pick<RuntimeParts, Ports> {
  readonly group: Group;
  readonly identity: { readonly local: LocalIdentity };
  readonly health: Health;
  readonly events: Events;
  readonly stopSignal: AbortSignal;
  /** Lines must go elsewhere from now on. */
  readonly onMoved: () => void;
  readonly fail: (error: unknown) => void;
}

interface Move {
  /** What the membership said then: once it says something else, that counts. */
  readonly from: string;
  readonly to: string;
}

/** The longest pause between two searches, in election timeouts. */
const PAUSE_MAX = 16;

/** How long a node waits for a leader before it asks others whether it is still a member, in election timeouts. */
const PATIENCE = 3;

export class MovedMembers {
  readonly #parts: MovedMembersParts;
  readonly #moves = new Map<NodeId, Move>();
  /** Addresses that the user named: somebody may be there. */
  readonly #hints = new Set<string>();
  /**
   * Addresses that other members named. They do so whenever they are asked, so that these need not be kept for long.
   */
  readonly #told = new Set<string>();
  #isBusy = false;
  #nextMs = Number.NEGATIVE_INFINITY;
  /** Since that changed. */
  #searches = 0;
  #wasLeaderless = true;
  #leaderlessSinceMs: number;

  constructor(parts: MovedMembersParts) {
    this.#parts = parts;
    this.#leaderlessSinceMs = parts.clock.nowMs();
  }

  /** A member as it can be reached now. */
  locate(nodeId: NodeId, node: BasicNode): BasicNode {
    const move = this.#moves.get(nodeId);
    return move?.from === node.addr ? { ...node, addr: move.to } : node;
  }

  locateLeader({ nodeId, leaderId, membership }: Status): LeaderHint {
    const node = leaderId === null ? undefined : membership.membership.nodes.get(leaderId);
    if (leaderId === null || node === undefined) {
      return { nodeId, leaderId: null, leaderNode: null };
    }
    return { nodeId, leaderId, leaderNode: this.locate(leaderId, node) };
  }

  hint(addresses: Iterable<string>): void {
    for (const address of addresses) {
      this.#hints.add(address);
    }
  }

  /** To be called again and again. */
  look(): void {
    const { clock, config, health } = this.#parts;
    if (this.#isBusy) {
      return;
    }
    const isLeaderless = this.#isLeaderless;
    if (!isLeaderless) {
      this.#leaderlessSinceMs = clock.nowMs();
    }
    if (this.#wasLeaderless && !isLeaderless) {
      // What was in vain before need not be so now.
      this.#searches = 0;
      this.#nextMs = clock.nowMs();
      health.withdraw('NOT_MEMBER');
    }
    if (!this.#wasLeaderless && isLeaderless) {
      this.#told.clear();
    }
    this.#wasLeaderless = isLeaderless;
    const work = clock.nowMs() < this.#nextMs ? null : this.#nextWork(isLeaderless);
    if (work === null) {
      return;
    }
    this.#isBusy = true;
    void work.finally(() => {
      this.#isBusy = false;
      this.#nextMs = clock.nowMs() + config.electionTimeoutMaxMs * Math.min(PAUSE_MAX, 2 ** this.#searches);
    });
  }

  /** A node answered at an address. If it is a member, and no longer where it was, it has moved there. */
  async onFound({ nodeId, instanceId }: Pick<Peer, 'nodeId' | 'instanceId'>, address: string): Promise<void> {
    const node = this.#members.get(nodeId);
    if (node?.instanceId !== instanceId) {
      return;
    }
    const known = this.locate(nodeId, node).addr;
    if (known === address) {
      return;
    }
    // Still there: what answers elsewhere may be a second way, or another process with a copy of the store.
    if ((await this.#greet(known))?.instanceId === instanceId || this.#parts.stopSignal.aborted) {
      return;
    }
    this.#moves.set(nodeId, { from: node.addr, to: address });
    this.#parts.logger.info({ nodeId: this.#parts.nodeId, member: nodeId, known, address }, 'a member has moved');
    try {
      this.#parts.onMoved();
    } catch (error) {
      this.#parts.fail(error);
    }
  }

  get #members(): ReadonlyMap<NodeId, BasicNode> {
    return this.#parts.group.status.membership.membership.nodes;
  }

  get #isLeaderless(): boolean {
    const { group, health } = this.#parts;
    return group.status.leaderId === null || health.read().reasons.some(({ code }) => code === 'NO_LEADER');
  }

  #nextWork(isLeaderless: boolean): Promise<void> | null {
    const { nodeId, address, group, clock, config } = this.#parts;
    const members = this.#members;
    if (members.size === 0) {
      return null;
    }
    const own = members.get(nodeId);
    const known = new Set([...members].map(([id, node]) => this.locate(id, node).addr));
    const isSomebodyElsewhere = [...this.#hints, ...this.#told].some((hint) => !known.has(hint));
    // A removed node may have been added again since, and moved.
    const isMoved = own === undefined || this.locate(nodeId, own).addr !== address;
    if (isLeaderless) {
      const isLonely = clock.nowMs() - this.#leaderlessSinceMs > PATIENCE * config.electionTimeoutMaxMs;
      return isMoved || isSomebodyElsewhere || isLonely ? this.#search() : null;
    }
    if (group.status.role !== 'leader') {
      return null;
    }
    const moved = [...members].filter(([id, node]) => this.locate(id, node) !== node);
    if (moved.length > 0) {
      return this.#note(new Map(moved.map(([id, node]) => [id, this.locate(id, node)])));
    }
    return isMoved || isSomebodyElsewhere ? this.#search() : null;
  }

  async #search(): Promise<void> {
    this.#searches += 1;
    const { nodeId, address, identity } = this.#parts;
    const addresses = new Set([...this.#hints, ...this.#told]);
    // With a leader one look at each is enough: otherwise this node would go on looking wherever a member ever was.
    if (!this.#isLeaderless) {
      this.#told.clear();
    }
    for (const [id, node] of this.#members) {
      if (id !== nodeId) {
        addresses.add(this.locate(id, node).addr);
      }
    }
    addresses.delete(address);
    const own = { nodeId, instanceId: identity.local.instanceId, addr: address };
    const isCalledBack = await Promise.all([...addresses].map((there) => this.#visit(there, own)));
    // Nobody has to reach the only member.
    if (isCalledBack.includes(true) || this.#members.size === 1) {
      await this.onFound(own, address);
    }
  }

  /**
   * Resolves with whether a member is there that reaches this node, too: also one that joined while this node was away.
   */
  async #visit(address: string, own: Peer): Promise<boolean> {
    const found = await this.#greet(address);
    if (found !== null) {
      this.#heed(found, address);
    }
    const isMember = found !== null && this.#members.get(found.nodeId)?.instanceId === found.instanceId;
    if (found === null || !(isMember || found.members.get(own.nodeId) === own.instanceId)) {
      return false;
    }
    await this.onFound(found, address);
    // That node may know where those are that nobody named here.
    for (const named of found.addresses) {
      this.#told.add(named);
    }
    return (await this.#greet(address, own)) !== null;
  }

  #heed(found: HandshakeResponse, address: string): void {
    const { identity, events, health } = this.#parts;
    const second = secondCluster(identity.local, found, address);
    if (second !== null) {
      events.emit({ type: 'peer-refused', peer: found.nodeId, error: new PeerRefusedError('cluster', second) });
    }
    const removed = this.#isLeaderless ? removal(identity.local, found, address) : null;
    if (removed !== null) {
      health.state('NOT_MEMBER', removed);
    }
  }

  /** `null` when nobody answers, or that node does not reach the caller. */
  async #greet(address: string, caller?: Peer): Promise<HandshakeResponse | null> {
    const { network, timers, config, stopSignal } = this.#parts;
    return await withTimeout(timers, { signal: stopSignal, timeoutMs: config.rpcTimeoutMs }, async (signal) => {
      try {
        return await network.handshake(address, { signal, caller });
      } catch (error) {
        // Nobody else would tell that this node was given an address at which it is not.
        const isMisplaced = error instanceof PeerRefusedError && error.reason === 'address';
        if (isMisplaced) {
          this.#parts.logger.warn({ nodeId: this.#parts.nodeId, error }, error.message);
        }
        return null;
      }
    });
  }

  /** In the log, so that those who come later know it too. If it fails, the next look tries again. */
  async #note(nodes: ReadonlyMap<NodeId, BasicNode>): Promise<void> {
    const { group, config } = this.#parts;
    const options = { timeoutMs: config.proposeTimeoutMs };
    await group.changes.changeMembership({ type: 'set-nodes', nodes }, {}, options).catch(() => undefined);
  }
}
