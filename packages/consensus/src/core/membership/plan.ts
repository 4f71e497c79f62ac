/**
 * Validates a membership change and computes the next membership (§6). These functions are pure; the leader decides
 * whether a change may start now.
 *
 * ```text
 *   uniform [old] --planChange--> joint [old, new] --leaveJoint--> uniform [new]
 *   uniform [old] --planChange, same voters--> uniform [old] with other nodes
 * ```
 */
import { frozen } from '../frozen.ts';
import { isNodeId, type NodeId } from '../ids.ts';
import type { MembershipRejection } from '../rejection.ts';
import { type BasicNode, isJoint, isVoter, type Membership, type MembershipChange, voterIds } from './membership.ts';

export type MembershipPlan =
  | { readonly ok: true; readonly membership: Membership }
  | { readonly ok: false; readonly rejection: MembershipRejection };

/**
 * Returns the membership to append for `change`, with sorted and unique IDs. Does not modify its arguments. If `retain`
 * is true, outgoing voters stay as learners, unless the change removes them explicitly.
 */
export function planChange(current: Membership, change: MembershipChange, retain: boolean): MembershipPlan {
  if (voterIds(current).length === 0) {
    return rejected({ code: 'empty-membership' });
  }
  const target = targetOf(current);
  let rejection = checkChange(change);
  rejection ??= applyChange({ current, target, retain }, change);
  rejection ??= checkStores(current.nodes, target.nodes);
  if (rejection !== null) {
    return rejected(rejection);
  }
  return target.voters.length === 0 ? rejected({ code: 'empty-membership' }) : planTarget(current, target, retain);
}

/**
 * Returns the uniform membership that follows a joint one. Voters that are only in the old set are removed, or stay as
 * learners if `retainRemoved` is set.
 * @throws RangeError if `current` is not joint
 */
export function leaveJoint(current: Membership): Membership {
  const voters = current.configs.at(-1);
  if (!isJoint(current) || voters === undefined) {
    throw new RangeError('the membership is not joint');
  }
  const leaving = new Set(leavingVoters(current.configs));
  const nodes = [...current.nodes].filter(([id]) => current.retainRemoved || !leaving.has(id));
  return membershipOf([voters], nodes, false);
}

/**
 * Returns the next voter sets on the way to `target`. Each step shares a voter set with the previous step, so that
 * every quorum of one intersects every quorum of the other (§6).
 */
export function nextConfigs(configs: readonly (readonly NodeId[])[], target: readonly NodeId[]): readonly NodeId[][] {
  const sorted = sortedIds(target);
  const last = configs.at(-1);
  if (last === undefined || configs.some((config) => isSameSet(config, sorted))) {
    return [sorted];
  }
  return [sortedIds(last), sorted];
}

/** Validates a membership from a user, a peer or a disk. Returns `null` if it is valid. */
export function checkMembership(membership: Membership): MembershipRejection | null {
  const { configs, nodes } = membership;
  if (configs.length === 0 || configs.some((config) => config.length === 0)) {
    return { code: 'empty-membership' };
  }
  for (const [position, config] of configs.entries()) {
    const seen = new Set<NodeId>();
    for (const nodeId of config) {
      if (position > 1) {
        return { code: 'invalid-node', nodeId, reason: 'is in a third voter set; there can be at most two' };
      }
      if (seen.has(nodeId)) {
        return { code: 'invalid-node', nodeId, reason: 'is in a voter set twice' };
      }
      seen.add(nodeId);
    }
  }
  const voters = configs.flat();
  return checkIds(voters) ?? checkNodes(nodes) ?? missingMember(voters, nodes);
}

function planTarget(current: Membership, target: Target, retain: boolean): MembershipPlan {
  const configs = target.changesVoters ? nextConfigs(current.configs, target.voters) : current.configs;
  const nodes = [...target.nodes].filter(([id]) => !target.removed.has(id) || configs.flat().includes(id));
  if (configs.length === 1) {
    return { ok: true, membership: membershipOf(configs, nodes, false) };
  }
  if (!target.changesVoters) {
    return { ok: true, membership: membershipOf(configs, nodes, current.retainRemoved) };
  }
  const leaving = leavingVoters(configs);
  const kept = leaving.filter((id) => !target.removed.has(id));
  const [nodeId] = kept;
  if (nodeId !== undefined && kept.length < leaving.length) {
    // A joint config stores one `retainRemoved` for all leaving voters.
    const reason = 'would be retained while another outgoing voter is removed; use two changes';
    return rejected({ code: 'invalid-node', nodeId, reason });
  }
  const retainRemoved = leaving.length === 0 ? retain : kept.length > 0;
  return { ok: true, membership: membershipOf(configs, nodes, retainRemoved) };
}

/** Returns the voters of a joint config that are not in its new voter set. */
function leavingVoters(configs: readonly (readonly NodeId[])[]): NodeId[] {
  const staying = new Set(configs.at(-1));
  return sortedIds(configs.flat()).filter((id) => !staying.has(id));
}

function rejected(rejection: MembershipRejection): MembershipPlan {
  return { ok: false, rejection };
}

function membershipOf(
  configs: readonly (readonly NodeId[])[],
  nodes: readonly (readonly [NodeId, BasicNode])[],
  retainRemoved: boolean,
): Membership {
  return frozen({
    configs: configs.map((config) => sortedIds(config)),
    nodes: new Map(nodes.toSorted(([a], [b]) => a - b)),
    retainRemoved,
  });
}

function isSameSet(a: readonly NodeId[], b: readonly NodeId[]): boolean {
  return a.length === b.length && a.every((id) => b.includes(id));
}

/** The membership that a change leads to, ignoring any joint config on the way. `applyChange` modifies it. */
interface Target {
  voters: readonly NodeId[];
  changesVoters: boolean;
  readonly nodes: Map<NodeId, BasicNode>;
  /** The voters to remove. They stay in `nodes` while they are in a voter set. */
  readonly removed: Set<NodeId>;
}

interface ChangeContext {
  readonly current: Membership;
  readonly target: Target;
  readonly retain: boolean;
}

/** Returns the target of an empty change: the newest voter set and all current members. */
function targetOf(current: Membership): Target {
  return {
    voters: current.configs.at(-1) ?? [],
    changesVoters: false,
    nodes: new Map(current.nodes),
    removed: new Set(),
  };
}

/** Applies `change` to the target. The changes of a batch apply in order, so each sees the result of the previous. */
function applyChange(context: ChangeContext, change: MembershipChange): MembershipRejection | null {
  const { voters } = context.target;
  switch (change.type) {
    case 'add-voter-ids':
      return setVoters(context, [...voters, ...change.ids]);
    case 'add-voters':
      addNodes(context.target, change.nodes);
      return setVoters(context, [...voters, ...change.nodes.keys()]);
    case 'remove-voters':
      return setVoters(
        context,
        voters.filter((id) => !change.ids.includes(id)),
      );
    case 'replace-all-voters':
      return setVoters(context, change.ids);
    case 'add-nodes':
      addNodes(context.target, change.nodes);
      return null;
    case 'set-nodes':
      setNodes(context.target, change.nodes);
      return null;
    case 'remove-nodes':
      return removeNodes(context, change.ids);
    case 'replace-all-nodes':
      return replaceNodes(context, change.nodes);
    case 'batch':
      return applyBatch(context, change.changes);
  }
}

function applyBatch(context: ChangeContext, changes: readonly MembershipChange[]): MembershipRejection | null {
  for (const change of changes) {
    const rejection = applyChange(context, change);
    if (rejection !== null) {
      return rejection;
    }
  }
  return null;
}

function setVoters({ current, target, retain }: ChangeContext, ids: readonly NodeId[]): MembershipRejection | null {
  const before = target.changesVoters ? target.voters : voterIds(current);
  target.voters = sortedIds(ids);
  target.changesVoters = true;
  for (const id of before) {
    // Remove only nodes that were voters before the batch. A learner that is promoted and then demoted stays a learner.
    if (!retain && isVoter(current, id) && !target.voters.includes(id)) {
      target.removed.add(id);
    }
  }
  for (const id of target.voters) {
    target.removed.delete(id);
  }
  return missingMember(target.voters, target.nodes);
}

function addNodes(target: Target, nodes: ReadonlyMap<NodeId, BasicNode>): void {
  for (const [id, node] of nodes) {
    target.removed.delete(id);
    if (!target.nodes.has(id)) {
      target.nodes.set(id, copyOf(node));
    }
  }
}

function setNodes(target: Target, nodes: ReadonlyMap<NodeId, BasicNode>): void {
  for (const [id, node] of nodes) {
    target.removed.delete(id);
    target.nodes.set(id, copyOf(node));
  }
}

function removeNodes(context: ChangeContext, ids: readonly NodeId[]): MembershipRejection | null {
  const { target } = context;
  for (const id of ids) {
    if (!target.nodes.has(id) || holdsVote(context, id)) {
      return { code: 'learner-not-found', nodeId: id };
    }
  }
  for (const id of ids) {
    removeNode(context, id);
  }
  return null;
}

function replaceNodes(context: ChangeContext, nodes: ReadonlyMap<NodeId, BasicNode>): MembershipRejection | null {
  const { target } = context;
  for (const id of sortedIds([...target.nodes.keys()])) {
    if (nodes.has(id)) {
      continue;
    }
    if (holdsVote(context, id)) {
      return { code: 'learner-not-found', nodeId: id };
    }
    removeNode(context, id);
  }
  setNodes(target, nodes);
  return null;
}

/** True if the node is still a voter in the target, and therefore cannot be removed. */
function holdsVote({ current, target }: ChangeContext, id: NodeId): boolean {
  return target.voters.includes(id) || (!target.changesVoters && isVoter(current, id));
}

function removeNode({ current, target }: ChangeContext, id: NodeId): void {
  if (isVoter(current, id)) {
    target.removed.add(id);
  } else {
    target.nodes.delete(id);
  }
}

function copyOf({ addr, instanceId, metadata }: BasicNode): BasicNode {
  return frozen({ addr, instanceId, metadata });
}

/** Returns the IDs in ascending order and without duplicates. */
function sortedIds(ids: readonly NodeId[]): NodeId[] {
  return [...new Set(ids)].sort((a, b) => a - b);
}

/** Validates the IDs and nodes of a change, independently of the current membership. */
function checkChange(change: MembershipChange): MembershipRejection | null {
  switch (change.type) {
    case 'add-voter-ids':
    case 'remove-voters':
    case 'replace-all-voters':
    case 'remove-nodes':
      return checkIds(change.ids);
    case 'add-voters':
    case 'add-nodes':
    case 'set-nodes':
    case 'replace-all-nodes':
      return checkNodes(change.nodes);
    case 'batch':
      return firstRejection(change.changes.map(checkChange));
  }
}

function checkIds(ids: Iterable<NodeId>): MembershipRejection | null {
  for (const nodeId of ids) {
    if (!isNodeId(nodeId)) {
      return { code: 'invalid-node', nodeId, reason: 'the id is not a positive safe integer' };
    }
  }
  return null;
}

function checkNodes(nodes: ReadonlyMap<NodeId, BasicNode>): MembershipRejection | null {
  for (const [nodeId, node] of nodes) {
    if (node.addr === '') {
      return { code: 'invalid-node', nodeId, reason: 'the address is empty' };
    }
    if (node.instanceId === '') {
      return { code: 'invalid-node', nodeId, reason: 'the instance ID is empty' };
    }
  }
  return checkIds(nodes.keys());
}

/** Returns a rejection for the first ID that is not in `nodes`. */
function missingMember(ids: readonly NodeId[], nodes: ReadonlyMap<NodeId, BasicNode>): MembershipRejection | null {
  const nodeId = ids.find((id) => !nodes.has(id));
  return nodeId === undefined ? null : { code: 'learner-not-found', nodeId };
}

/**
 * Rejects a change that replaces a member's instance ID, because the old store's acknowledgements would count for the
 * new store. The node ID can be reused after the member is removed.
 */
function checkStores(
  current: ReadonlyMap<NodeId, BasicNode>,
  next: ReadonlyMap<NodeId, BasicNode>,
): MembershipRejection | null {
  for (const [nodeId, { instanceId }] of next) {
    const known = current.get(nodeId)?.instanceId;
    if (known !== undefined && known !== instanceId) {
      const reason = `is already a member with instance ID ${known}, not ${instanceId}; remove it first, then add it again`;
      return { code: 'invalid-node', nodeId, reason };
    }
  }
  return null;
}

function firstRejection(rejections: readonly (MembershipRejection | null)[]): MembershipRejection | null {
  return rejections.find((rejection) => rejection !== null) ?? null;
}
