/** The shape of a cluster configuration, and the questions one asks of it. */
import { frozen } from '../frozen.ts';
import { type LogId, NO_LOG_ID, type NodeId } from '../ids.ts';

/** A JSON value: what application metadata of a node may be. */
export type JsonValue = null | boolean | number | string | readonly JsonValue[] | { readonly [key: string]: JsonValue };

/** Where a member lives and how to recognise it. */
export interface BasicNode {
  /** `host:port` of the node's Raft endpoint. */
  readonly addr: string;
  /** Identifies the member's store. Messages from another store under this node id are refused. */
  readonly instanceId: string;
  /** The application's own data about the node; `null` when there is none. */
  readonly metadata: JsonValue | null;
}

/**
 * A cluster configuration. One voter set is a uniform config, two are a joint config (§6):
 *
 * ```text
 *   uniform [old] --change--> joint [old, new] --automatic--> uniform [new]
 * ```
 *
 * Ids in `nodes` but in no config are learners.
 */
export interface Membership {
  readonly configs: readonly (readonly NodeId[])[];
  readonly nodes: ReadonlyMap<NodeId, BasicNode>;
  /** In a joint config: do voters that are about to leave stay as learners (openraft's `retain`)? `false` otherwise. */
  readonly retainRemoved: boolean;
}

/** A membership together with the entry that brought it. */
export interface StoredMembership {
  readonly logId: LogId;
  readonly membership: Membership;
}

/** No config, no nodes: what a node knows before it is initialised. */
export const EMPTY_MEMBERSHIP: Membership = frozen({
  configs: [],
  nodes: new Map<NodeId, BasicNode>(),
  retainRemoved: false,
});

/** The membership of a node that belongs to no cluster. */
export const NO_MEMBERSHIP: StoredMembership = frozen({ logId: NO_LOG_ID, membership: EMPTY_MEMBERSHIP });

export function isJoint(membership: Membership): boolean {
  return membership.configs.length > 1;
}

export function isVoter(membership: Membership, id: NodeId): boolean {
  return membership.configs.some((config) => config.includes(id));
}

/**
 * Is this store a voter? A node that rejoins under an old id replays memberships that name the store it replaces, and
 * must not act on them.
 */
export function isVotingStore(membership: Membership, id: NodeId, instanceId: string): boolean {
  return isVoter(membership, id) && membership.nodes.get(id)?.instanceId === instanceId;
}

export function isLearner(membership: Membership, id: NodeId): boolean {
  return membership.nodes.has(id) && !isVoter(membership, id);
}

/** All voters of all configs, ascending, each once. */
export function voterIds(membership: Membership): NodeId[] {
  return [...new Set(membership.configs.flat())].sort((a, b) => a - b);
}

/** All learners, ascending. A node is never both voter and learner. */
export function learnerIds(membership: Membership): NodeId[] {
  return [...membership.nodes.keys()].filter((id) => !isVoter(membership, id)).sort((a, b) => a - b);
}

/** Requests to change the membership: openraft's `ChangeMembers`, one variant each. */

/** `Node`: what is said of a node that is added or changed. */
export type MembershipChange<Node = BasicNode> =
  /** Make these learners voters. */
  | { readonly type: 'add-voter-ids'; readonly ids: readonly NodeId[] }
  /** Add these nodes, where they are not members yet, and make them voters. */
  | { readonly type: 'add-voters'; readonly nodes: ReadonlyMap<NodeId, Node> }
  | { readonly type: 'remove-voters'; readonly ids: readonly NodeId[] }
  | { readonly type: 'replace-all-voters'; readonly ids: readonly NodeId[] }
  /** Add learners. The node of an existing member stays as it is. */
  | { readonly type: 'add-nodes'; readonly nodes: ReadonlyMap<NodeId, Node> }
  /** Add learners or overwrite the node (its address) of existing members. */
  | { readonly type: 'set-nodes'; readonly nodes: ReadonlyMap<NodeId, Node> }
  /** Remove learners; fails for a voter. */
  | { readonly type: 'remove-nodes'; readonly ids: readonly NodeId[] }
  | { readonly type: 'replace-all-nodes'; readonly nodes: ReadonlyMap<NodeId, Node> }
  /** Several changes as one: passes through a single joint config. */
  | { readonly type: 'batch'; readonly changes: readonly MembershipChange<Node>[] };
