/** Shorthand for memberships, for the tests of membership planning. */
import assert from 'node:assert/strict';
import {
  type BasicNode,
  isJoint,
  learnerIds,
  type Membership,
  type MembershipChange,
  voterIds,
} from '../../../src/core/membership/membership.ts';
import { leaveJoint, planChange } from '../../../src/core/membership/plan.ts';
import type { MembershipRejection } from '../../../src/core/rejection.ts';

export function node(addr: string): BasicNode {
  return { addr, instanceId: 'store', metadata: null };
}

/** Creates nodes whose addresses are derived from their IDs. */
export function nodesOf(...ids: number[]): Map<number, BasicNode> {
  return new Map(ids.map((id) => [id, node(`n${id}`)]));
}

/** Creates a membership with these voter sets and learners. */
export function membership(configs: readonly number[][], learners: readonly number[] = []): Membership {
  return { configs, nodes: nodesOf(...configs.flat(), ...learners), retainRemoved: false };
}

/** Returns the first membership that the change appends. Fails if the change is rejected. */
export function planned(current: Membership, change: MembershipChange, retain = false): Membership {
  const plan = planChange(current, change, retain);
  assert.ok(plan.ok, `rejected: ${JSON.stringify(plan)}`);
  return plan.membership;
}

/** Returns the rejection of the change. Fails if the change is accepted. */
export function rejectionOf(current: Membership, change: MembershipChange, retain = false): MembershipRejection {
  const plan = planChange(current, change, retain);
  assert.ok(!plan.ok, 'not rejected');
  return plan.rejection;
}

/** Returns the final membership of the change, after any joint config. */
export function changed(current: Membership, change: MembershipChange, retain = false): Membership {
  const next = planned(current, change, retain);
  return isJoint(next) ? leaveJoint(next) : next;
}

/** Returns the voters and learners, for comparison in one assertion. */
export function roles(of: Membership): { voters: number[]; learners: number[] } {
  return { voters: voterIds(of), learners: learnerIds(of) };
}

/** The address of every member. */
export function addresses(of: Membership): Record<string, string> {
  return Object.fromEntries([...of.nodes].map(([id, { addr }]) => [id, addr]));
}
