/** Cluster configurations, queries on them, and requests to change them (§6). */
import { frozen } from '../frozen.ts';
import { type LogId, NO_LOG_ID, type NodeId } from '../ids.ts';
import { isMajority } from '../quorum.ts';

/** A JSON value, as used for a node's application metadata. */
export type JsonValue = null | boolean | number | string | readonly JsonValue[] | { readonly [key: string]: JsonValue };

/** The address, identity and metadata of a member. */
export interface BasicNode {
  /** `host:port` of the node's Raft endpoint. */
  readonly addr: string;
  /** Identifies the member's store. Messages with this node ID and a different instance ID are rejected. */
  readonly instanceId: string;
  /** Application-defined data about the node; `null` if there is none. */
  readonly metadata: JsonValue | null;
}

/**
 * A cluster configuration. One voter set is a uniform config, two are a joint config (§6):
 *
 * ```text
 *   uniform [old] --change--> joint [old, new] --automatic--> uniform [new]
 * ```
 *
 * Nodes that are in `nodes` but in no voter set are learners.
 */
export interface Membership {
  readonly configs: readonly (readonly NodeId[])[];
  readonly nodes: ReadonlyMap<NodeId, BasicNode>;
  /** In a joint config: true if the outgoing voters stay as learners (openraft's `retain`). Otherwise `false`. */
  readonly retainRemoved: boolean;
}

/** A membership and the LogId of the entry that contains it. */
export interface StoredMembership {
  readonly logId: LogId;
  readonly membership: Membership;
}

/** A membership without voters or nodes. */
export const EMPTY_MEMBERSHIP: Membership = frozen({
  configs: [],
  nodes: new Map<NodeId, BasicNode>(),
  retainRemoved: false,
});

/** The stored membership of a node that does not belong to a cluster yet. */
export const NO_MEMBERSHIP: StoredMembership = frozen({ logId: NO_LOG_ID, membership: EMPTY_MEMBERSHIP });

export function isJoint(membership: Membership): boolean {
  return membership.configs.length > 1;
}

export function isVoter(membership: Membership, id: NodeId): boolean {
  return membership.configs.some((config) => config.includes(id));
}

/**
 * True if the store `instanceId` is the voter `id`. A node that rejoins under an old node ID replays memberships that
 * refer to its previous store, and must not act as that voter.
 */
export function isVotingStore(membership: Membership, id: NodeId, instanceId: string): boolean {
  return isVoter(membership, id) && membership.nodes.get(id)?.instanceId === instanceId;
}

export function isLearner(membership: Membership, id: NodeId): boolean {
  return membership.nodes.has(id) && !isVoter(membership, id);
}

/** Returns the voters of all voter sets, in ascending order and without duplicates. */
export function voterIds({ configs }: Membership): NodeId[] {
  // This runs for every heartbeat round, and `flat` is slow.
  const voters = configs.length > 1 ? new Set(configs.flat()) : (configs[0] ?? []);
  return [...voters].sort((a, b) => a - b);
}

/** Returns the number of voter sets in which `isTrue` holds for a majority. */
export function countMajorities({ configs }: Membership, isTrue: (id: NodeId) => boolean): number {
  return configs.filter((voters) => isMajority(voters, isTrue)).length;
}

/** Returns the learners in ascending order. A node is never both a voter and a learner. */
export function learnerIds(membership: Membership): NodeId[] {
  return [...membership.nodes.keys()].filter((id) => !isVoter(membership, id)).sort((a, b) => a - b);
}

/** A membership change, with the variants of openraft's `ChangeMembers`. `Node` describes an added or updated node. */
export type MembershipChange<Node = BasicNode> =
  /** Promotes existing learners to voters. */
  | { readonly type: 'add-voter-ids'; readonly ids: readonly NodeId[] }
  /** Adds the nodes that are not yet members, and makes all of the nodes voters. */
  | { readonly type: 'add-voters'; readonly nodes: ReadonlyMap<NodeId, Node> }
  | { readonly type: 'remove-voters'; readonly ids: readonly NodeId[] }
  | { readonly type: 'replace-all-voters'; readonly ids: readonly NodeId[] }
  /** Adds learners. Existing members are not updated. */
  | { readonly type: 'add-nodes'; readonly nodes: ReadonlyMap<NodeId, Node> }
  /** Adds learners, or updates the address and metadata of existing members. */
  | { readonly type: 'set-nodes'; readonly nodes: ReadonlyMap<NodeId, Node> }
  /** Removes learners. Rejected for a voter. */
  | { readonly type: 'remove-nodes'; readonly ids: readonly NodeId[] }
  | { readonly type: 'replace-all-nodes'; readonly nodes: ReadonlyMap<NodeId, Node> }
  /** Applies several changes in order, through a single joint config. */
  | { readonly type: 'batch'; readonly changes: readonly MembershipChange<Node>[] };
