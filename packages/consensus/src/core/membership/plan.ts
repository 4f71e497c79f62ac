/**
 * The algebra of configuration changes: which membership comes next. Pure planning; whether a change may start now is
 * for the leader to decide.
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
 * The membership to append for this change. `retain`: voters that leave stay as learners, unless the change says
 * otherwise of a node by name. Neither argument is modified; ids come out sorted and once.
 */
export function planChange(current: Membership, change: MembershipChange, retain: boolean): MembershipPlan {
  if (voterIds(current).length === 0) {
    return refused({ code: 'empty-membership' });
  }
  const goal = goalOf(current);
  const rejection =
    checkChange(change) ?? applyChange({ current, goal, retain }, change) ?? checkStores(current.nodes, goal.nodes);
  if (rejection !== null) {
    return refused(rejection);
  }
  return goal.voters.length === 0 ? refused({ code: 'empty-membership' }) : planGoal(current, goal, retain);
}

/**
 * The uniform membership that ends a joint one. Voters of the old set alone are removed, or stay as learners with
 * `retainRemoved`. Throws a `RangeError` when there is no joint config to leave.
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
 * The next voter sets on the way to `goal`. Each step shares a voter set with the one before, so that any quorum of
 * one meets any quorum of the other (§6).
 */
export function nextConfigs(configs: readonly (readonly NodeId[])[], goal: readonly NodeId[]): readonly NodeId[][] {
  const target = sortedIds(goal);
  const last = configs.at(-1);
  if (last === undefined || configs.some((config) => isSameSet(config, target))) {
    return [target];
  }
  return [sortedIds(last), target];
}

/** Why a membership can't be used, or `null`. For memberships that come from outside: users, peers, disks. */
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

function planGoal(current: Membership, goal: Goal, retain: boolean): MembershipPlan {
  const configs = goal.changesVoters ? nextConfigs(current.configs, goal.voters) : current.configs;
  const nodes = [...goal.nodes].filter(([id]) => !goal.removed.has(id) || configs.flat().includes(id));
  if (configs.length === 1) {
    return { ok: true, membership: membershipOf(configs, nodes, false) };
  }
  if (!goal.changesVoters) {
    return { ok: true, membership: membershipOf(configs, nodes, current.retainRemoved) };
  }
  const leaving = leavingVoters(configs);
  const kept = leaving.filter((id) => !goal.removed.has(id));
  const [nodeId] = kept;
  if (nodeId !== undefined && kept.length < leaving.length) {
    // A joint config stores one `retainRemoved` for all leaving voters.
    const reason = 'would stay while another leaving voter is removed; use two changes';
    return refused({ code: 'invalid-node', nodeId, reason });
  }
  const retainRemoved = leaving.length === 0 ? retain : nodeId !== undefined;
  return { ok: true, membership: membershipOf(configs, nodes, retainRemoved) };
}

/** Voters of a joint config that are not in its last voter set. */
function leavingVoters(configs: readonly (readonly NodeId[])[]): NodeId[] {
  const staying = new Set(configs.at(-1));
  return sortedIds(configs.flat()).filter((id) => !staying.has(id));
}

function refused(rejection: MembershipRejection): MembershipPlan {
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

/** Where a membership change leads, before it is known through which configs: every variant moves the goal. */

/** Built up by `applyChange`, one change after the other. */
export interface Goal {
  voters: readonly NodeId[];
  changesVoters: boolean;
  readonly nodes: Map<NodeId, BasicNode>;
  /** Voters that are being removed; they stay in `nodes` while they are in a config. */
  readonly removed: Set<NodeId>;
}

export interface ChangeContext {
  readonly current: Membership;
  readonly goal: Goal;
  readonly retain: boolean;
}

/** Nothing changed yet: the newest voter set and all members. */
export function goalOf(current: Membership): Goal {
  return {
    voters: current.configs.at(-1) ?? [],
    changesVoters: false,
    nodes: new Map(current.nodes),
    removed: new Set(),
  };
}

/** Moves the goal. What it refuses depends on the goal so far: the changes of a batch apply in order. */
export function applyChange(context: ChangeContext, change: MembershipChange): MembershipRejection | null {
  const { voters } = context.goal;
  switch (change.type) {
    case 'add-voter-ids':
      return setVoters(context, [...voters, ...change.ids]);
    case 'add-voters':
      addNodes(context.goal, change.nodes);
      return setVoters(context, [...voters, ...change.nodes.keys()]);
    case 'remove-voters':
      return setVoters(
        context,
        voters.filter((id) => !change.ids.includes(id)),
      );
    case 'replace-all-voters':
      return setVoters(context, change.ids);
    case 'add-nodes':
      addNodes(context.goal, change.nodes);
      return null;
    case 'set-nodes':
      setNodes(context.goal, change.nodes);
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

function setVoters({ current, goal, retain }: ChangeContext, ids: readonly NodeId[]): MembershipRejection | null {
  const before = goal.changesVoters ? goal.voters : voterIds(current);
  goal.voters = sortedIds(ids);
  goal.changesVoters = true;
  for (const id of before) {
    // Only those that were voters before the whole change: a learner that it promotes and demotes is one again.
    if (!retain && isVoter(current, id) && !goal.voters.includes(id)) {
      goal.removed.add(id);
    }
  }
  for (const id of goal.voters) {
    goal.removed.delete(id);
  }
  return missingMember(goal.voters, goal.nodes);
}

function addNodes(goal: Goal, nodes: ReadonlyMap<NodeId, BasicNode>): void {
  for (const [id, node] of nodes) {
    goal.removed.delete(id);
    if (!goal.nodes.has(id)) {
      goal.nodes.set(id, copyOf(node));
    }
  }
}

function setNodes(goal: Goal, nodes: ReadonlyMap<NodeId, BasicNode>): void {
  for (const [id, node] of nodes) {
    goal.removed.delete(id);
    goal.nodes.set(id, copyOf(node));
  }
}

function removeNodes(context: ChangeContext, ids: readonly NodeId[]): MembershipRejection | null {
  const { goal } = context;
  for (const id of ids) {
    if (!goal.nodes.has(id) || holdsVote(context, id)) {
      return { code: 'learner-not-found', nodeId: id };
    }
  }
  for (const id of ids) {
    removeNode(context, id);
  }
  return null;
}

function replaceNodes(context: ChangeContext, nodes: ReadonlyMap<NodeId, BasicNode>): MembershipRejection | null {
  const { goal } = context;
  for (const id of sortedIds([...goal.nodes.keys()])) {
    if (nodes.has(id)) {
      continue;
    }
    if (holdsVote(context, id)) {
      return { code: 'learner-not-found', nodeId: id };
    }
    removeNode(context, id);
  }
  setNodes(goal, nodes);
  return null;
}

/** Must the node stay, because the change does not end its vote? */
function holdsVote({ current, goal }: ChangeContext, id: NodeId): boolean {
  return goal.voters.includes(id) || (!goal.changesVoters && isVoter(current, id));
}

function removeNode({ current, goal }: ChangeContext, id: NodeId): void {
  if (isVoter(current, id)) {
    goal.removed.add(id);
  } else {
    goal.nodes.delete(id);
  }
}

function copyOf({ addr, instanceId, metadata }: BasicNode): BasicNode {
  return frozen({ addr, instanceId, metadata });
}

/** Ascending, each once. */
export function sortedIds(ids: readonly NodeId[]): NodeId[] {
  return [...new Set(ids)].sort((a, b) => a - b);
}

/** Is what a user, a peer or a disk says about members usable at all? */

/** Refuses ids and nodes that can't be right, whatever the current membership is. */
export function checkChange(change: MembershipChange): MembershipRejection | null {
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
      return firstRefusal(change.changes.map(checkChange));
  }
}

export function checkIds(ids: Iterable<NodeId>): MembershipRejection | null {
  for (const nodeId of ids) {
    if (!isNodeId(nodeId)) {
      return { code: 'invalid-node', nodeId, reason: 'the id is not a positive safe integer' };
    }
  }
  return null;
}

export function checkNodes(nodes: ReadonlyMap<NodeId, BasicNode>): MembershipRejection | null {
  for (const [nodeId, node] of nodes) {
    if (node.addr === '') {
      return { code: 'invalid-node', nodeId, reason: 'the address is empty' };
    }
    if (node.instanceId === '') {
      return { code: 'invalid-node', nodeId, reason: 'its store is not named' };
    }
  }
  return checkIds(nodes.keys());
}

/** Refuses the first id that is no member. */
export function missingMember(
  ids: readonly NodeId[],
  nodes: ReadonlyMap<NodeId, BasicNode>,
): MembershipRejection | null {
  const nodeId = ids.find((id) => !nodes.has(id));
  return nodeId === undefined ? null : { code: 'learner-not-found', nodeId };
}

/**
 * Refuses a different store under a member's id, since the old store's acknowledgements would count for it. The id is
 * free once the member has left.
 */
export function checkStores(
  current: ReadonlyMap<NodeId, BasicNode>,
  next: ReadonlyMap<NodeId, BasicNode>,
): MembershipRejection | null {
  for (const [nodeId, { instanceId }] of next) {
    const known = current.get(nodeId)?.instanceId ?? instanceId;
    if (known !== instanceId) {
      const reason = `is a member with store ${known}, not ${instanceId}; remove it first, then add it as new`;
      return { code: 'invalid-node', nodeId, reason };
    }
  }
  return null;
}

function firstRefusal(rejections: readonly (MembershipRejection | null)[]): MembershipRejection | null {
  return rejections.find((rejection) => rejection !== null) ?? null;
}
