/**
 * Stops the writes and linearizable reads of a cluster once it has met its *successor*: a cluster that was restored or
 * recovered from its data, and is no longer tentative (`restore-check.ts`).
 *
 * Usually the successor runs at the address of a member, and refuses connections as `superseded`. The leader then
 * *marks* that member in the membership, so that followers, later leaders and restarted nodes know it too, even if the
 * successor is down. Removing the member removes the mark. The mark is a field of the member's metadata, which every
 * release replicates and stores.
 *
 * A successor at other addresses sends notices (`cluster-notice.ts`) to the nodes of its predecessor that it finds.
 * There is no member to mark, so they refuse calls for as long as the notices keep arriving.
 */

import { BackgroundTask } from '../base/background-task.ts';
import { FIND_DATA_ADVICE, hasTakenOver } from '../base/cluster-id.ts';
import type { Environment } from '../base/environment.ts';
import type { PeerRefusedError } from '../base/errors.ts';
import type { Envelope, HandshakeResponse, Network } from '../base/ports/network.ts';
import { isMarkedSuperseded, withMark } from '../base/superseded-mark.ts';
import type { NodeId } from '../core/ids.ts';
import type { BasicNode } from '../core/membership/membership.ts';
import type { Group } from '../engine/group.ts';
import type { Health } from '../engine/health.ts';
import type { Identity } from '../engine/identity.ts';
import type { MemberAddresses } from '../engine/member-addresses.ts';
import { isNoticeFrom, sendNotice } from './cluster-notice.ts';
import { probe } from './probe.ts';

/** How long a refusal or a notice counts without a mark, in election timeouts. */
const SIGHTING_TIMEOUTS = 10;

/** The maximum size of `#sightings`. A limit is needed because a caller can claim any ID. */
const SIGHTINGS_MAX = 100;

export interface SupersessionDeps {
  readonly network: Network;
  readonly group: Group;
  readonly identity: Identity;
  readonly health: Health;
  readonly addresses: MemberAddresses;
  readonly restoreCheck: { readonly isTentative: boolean };
}

/** A contact with a node of the successor. */
interface Sighting {
  /** The store that the membership had for this ID. The sighting ends if that changes. */
  readonly memberStore: string | undefined;
  /** True if the successor has taken the place of that member, and does not just use the same ID. */
  readonly isMember: boolean;
  readonly untilMs: number;
}

export class Supersession {
  readonly #env: Environment;
  readonly #deps: SupersessionDeps;
  readonly #sightings = new Map<NodeId, Sighting>();
  /** The members to which this leader is sending a notice. */
  readonly #notifying = new Set<NodeId>();
  /** The addresses of the predecessor's nodes, while at least one of them responds. */
  readonly #predecessors = new Set<string>();
  readonly #marking: BackgroundTask;
  readonly #announcing: BackgroundTask;
  #nextAnnouncementMs = Number.NEGATIVE_INFINITY;

  constructor(env: Environment, deps: SupersessionDeps) {
    const { nodeId, clock, logger, stopSignal } = env;
    this.#env = env;
    this.#deps = deps;
    this.#announcing = new BackgroundTask(clock, env.fail);
    this.#marking = new BackgroundTask(clock, (error) => {
      if (!stopSignal.aborted) {
        logger.warn({ nodeId, error }, 'failed to record that this cluster was superseded; retrying later');
      }
    });
  }

  /** Reads the marks of the stored membership, and follows its changes. A replica leaves that to its host. */
  start(): void {
    this.#update();
    this.#env.events.listen(({ type }) => {
      if (type === 'membership-changed') {
        this.#update();
      }
    });
  }

  /** Call once per heartbeat interval. */
  tick(): void {
    const { clock, config } = this.#env;
    this.#update();
    const isDue = this.#predecessors.size > 0 && clock.nowMs() >= this.#nextAnnouncementMs;
    if (isDue && !this.#deps.restoreCheck.isTentative) {
      this.#nextAnnouncementMs = clock.nowMs() + config.electionTimeoutMinMs;
      this.#announcing.run(() => this.#announce());
    }
  }

  /** Call when the node at a member's address refuses this node's connection. */
  onRefused(peer: NodeId, { reason }: PeerRefusedError): void {
    const member = this.#members.get(peer);
    if (member !== undefined && reason === 'superseded') {
      this.#sight(peer, { isMember: true });
    } else if (member !== undefined && reason === 'cluster') {
      this.#notifyIfLeading(peer, member);
    }
  }

  /** Call for each connection to this node. */
  onConnection(envelope: Envelope): void {
    const { from, fromInstanceId, clusterId } = envelope;
    const { clusterId: own, clusterName } = this.#deps.identity.local;
    if (isNoticeFrom(envelope, clusterName) && clusterId !== null && own !== null && hasTakenOver(clusterId, own)) {
      // A recovered node keeps its store. If this node has that store too, a copy of it was recovered.
      const isMember = this.#members.get(from)?.instanceId === fromInstanceId && from !== this.#env.nodeId;
      this.#sight(from, { isMember });
    }
  }

  /** Call for each response to a probe. */
  onFound(found: HandshakeResponse, address: string): void {
    if (this.#isPredecessor(found)) {
      for (const each of [address, ...found.addresses]) {
        this.#predecessors.add(each);
      }
    }
  }

  get #members(): ReadonlyMap<NodeId, BasicNode> {
    return this.#deps.group.status.membership.membership.nodes;
  }

  #isPredecessor({ clusterId, clusterName }: HandshakeResponse): boolean {
    const own = this.#deps.identity.local;
    return clusterName === own.clusterName && clusterId !== null && hasTakenOver(own.clusterId ?? '', clusterId);
  }

  #sight(peer: NodeId, { isMember }: Pick<Sighting, 'isMember'>): void {
    const { clock, config } = this.#env;
    if (this.#sightings.size >= SIGHTINGS_MAX) {
      this.#sightings.clear();
    }
    this.#sightings.set(peer, {
      memberStore: this.#members.get(peer)?.instanceId,
      isMember: isMember || this.#sightings.get(peer)?.isMember === true,
      untilMs: clock.nowMs() + SIGHTING_TIMEOUTS * config.electionTimeoutMaxMs,
    });
    this.#update();
  }

  #update(): void {
    const { clock } = this.#env;
    const { group, health } = this.#deps;
    const members = this.#members;
    const followsLeader = group.core.leaderId !== null && !group.core.isLeader;
    for (const [id, { memberStore, isMember, untilMs }] of this.#sightings) {
      // A node that leads, or may be elected, remembers a member until it has marked it.
      const hasExpired = clock.nowMs() > untilMs && (followsLeader || !isMember);
      if (hasExpired || members.get(id)?.instanceId !== memberStore) {
        this.#sightings.delete(id);
      }
    }
    const replaced = [...members].filter(
      ([id, node]) => isMarkedSuperseded(node) || this.#sightings.get(id)?.isMember === true,
    );
    const replacedIds = replaced.map(([id]) => id);
    const isSuperseded = replaced.length > 0 || this.#sightings.size > 0;
    const message = isSuperseded ? supersededMessage(replacedIds, [...this.#sightings.keys()]) : null;
    group.gate.supersededMessage = message;
    if (message === null) {
      health.withdraw('SUPERSEDED');
    } else {
      health.state('SUPERSEDED', message);
    }
    const unmarked = replaced.filter(([, node]) => !isMarkedSuperseded(node));
    if (unmarked.length > 0 && group.core.isLeader) {
      this.#mark(unmarked);
    }
  }

  #mark(members: readonly (readonly [NodeId, BasicNode])[]): void {
    const { config } = this.#env;
    const { group } = this.#deps;
    const nodes = new Map(members.map(([id, node]) => [id, { ...node, metadata: withMark(node.metadata) }]));
    const limit = { timeoutMs: config.proposeTimeoutMs };
    const mark = (): Promise<unknown> => group.changes.changeMembership({ type: 'set-nodes', nodes }, {}, limit);
    this.#marking.run(mark, config.heartbeatIntervalMs);
  }

  /** Tells the node at a member's address that this cluster has a quorum. If that node is tentative, it stops. */
  #notifyIfLeading(nodeId: NodeId, member: BasicNode): void {
    const { clock, config, fail } = this.#env;
    const { network, group, addresses } = this.#deps;
    const contactMs = group.core.quorumContactMs(clock.nowMs());
    const hasQuorum = contactMs !== null && clock.nowMs() - contactMs < config.electionTimeoutMinMs;
    if (hasQuorum && !this.#notifying.has(nodeId)) {
      this.#notifying.add(nodeId);
      const { addr } = addresses.locate(nodeId, member);
      sendNotice(this.#env, network, { nodeId, addr }).then(() => this.#notifying.delete(nodeId), fail);
    }
  }

  /** Sends a notice to each node of the predecessor that responds. */
  async #announce(): Promise<void> {
    const { timers, config, stopSignal } = this.#env;
    const { network } = this.#deps;
    const options = { signal: stopSignal, timeoutMs: config.rpcTimeoutMs };
    const notify = async (addr: string): Promise<boolean> => {
      const found = await probe({ network, timers }, addr, options).catch(() => null);
      if (found === null || !this.#isPredecessor(found)) {
        return false;
      }
      await sendNotice(this.#env, network, { nodeId: found.nodeId, addr });
      return true;
    };
    const wasNotified = await Promise.all([...this.#predecessors].map(notify));
    if (!wasNotified.includes(true)) {
      this.#predecessors.clear();
    }
  }
}

function supersededMessage(memberIds: readonly NodeId[], sightedIds: readonly NodeId[]): string {
  const ids = memberIds.length > 0 ? memberIds : sightedIds;
  const nodes = `node${ids.length === 1 ? '' : 's'} ${ids.join(', ')}`;
  const removal = memberIds.length > 0 ? `, and remove ${nodes} from this one (\`zlayer-consensus remove\`)` : '';
  return (
    `this cluster was superseded: a restore or recovery has made its data a newer cluster on ${nodes}, and each may lack ` +
    `the other's writes. ${FIND_DATA_ADVICE}. To keep the newer cluster, stop the nodes of this one, and add them there ` +
    `with empty directories. To keep this cluster, stop all nodes of the newer one${removal}`
  );
}
