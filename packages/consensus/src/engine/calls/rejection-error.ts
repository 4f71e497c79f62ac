/** Converts a rejection by the core into the typed error that the caller sees. */

import {
  alreadyInitializedError,
  BusyError,
  ChangeInProgressError,
  type ConsensusError,
  LeaseExpiredError,
  MembershipError,
  NotLeaderError,
  QuorumNotEnoughError,
  TransferError,
} from '../../base/errors.ts';
import type { NodeId } from '../../core/ids.ts';
import { assertNever } from '../../core/invariants.ts';
import type { BasicNode } from '../../core/membership/membership.ts';
import type {
  ClockSplit,
  MembershipRejection,
  ProposalRejection,
  ReadRejection,
  TransferRejection,
} from '../../core/rejection.ts';
import type { Status } from '../../core/status.ts';

/** This node's ID and the leader that it knows of. */
export interface LeaderHint {
  readonly nodeId: NodeId;
  readonly leaderId: NodeId | null;
  readonly leaderNode: BasicNode | null;
}

interface LeaderView {
  readonly status: Status;
  leaderHint(): LeaderHint;
}

/** Returns the error that refers a caller to the leader, if another node is known to lead. */
export function notLeaderError(node: LeaderView): NotLeaderError {
  const { nodeId, leaderId, leaderNode } = node.leaderHint();
  // A leader that refuses a call must not refer the caller back to itself.
  const error =
    leaderId === nodeId ? new NotLeaderError(nodeId, null, null) : new NotLeaderError(nodeId, leaderId, leaderNode);
  return explainNonMember(node, error);
}

/**
 * On a non-member, replaces "no leader is known" by an error that lists the members: waiting for an election would not
 * help, because no leader contacts that node. Returns all other errors unchanged.
 */
export function explainNonMember<Failure>(node: LeaderView, error: Failure): Failure | NotLeaderError {
  const { nodeId } = node.status;
  if (!(error instanceof NotLeaderError) || error.leaderId !== null) {
    return error;
  }
  const { nodes } = node.status.membership.membership;
  if (nodes.size === 0 || nodes.has(nodeId)) {
    return error;
  }
  const members = [...nodes].map(([id, { addr }]) => `node ${id} at ${addr}`).join(', ');
  return new NotLeaderError(nodeId, null, null, `it is not a member (removed, or not yet added); use ${members}`);
}

type Rejection = ProposalRejection | ReadRejection | MembershipRejection | TransferRejection;

/**
 * The error of every call to a node whose state has diverged. The code is `NOT_LEADER`, so that a client retries on
 * another node.
 */
export function fencedError(nodeId: NodeId): NotLeaderError {
  const message = `node ${nodeId} serves no calls, because its state differs from the majority's (STATE_DIVERGED); use another node`;
  return Object.assign(new NotLeaderError(nodeId, null, null), { message });
}

/**
 * Describes a disagreement of the voters' wall clocks: the nodes, the difference, and the remedies that are always
 * safe. `missing` are the voters that have not reported a clock. `noun` is `host` where a process runs many groups.
 */
export function describeClockSplit(
  { earlier, later, missing, differenceMs }: ClockSplit,
  noun: 'node' | 'host',
): string {
  const named = (ids: readonly NodeId[]): string => `${noun}${ids.length === 1 ? '' : 's'} ${ids.join(', ')}`;
  const otherRemedy = missing.length === 0 ? '' : `, or start or reconnect ${named(missing)}`;
  return (
    `the wall clock of ${named(earlier)} is about ${describeDuration(differenceMs)} behind that of ${named(later)}, ` +
    `and no other voter shows which is right: correct the wrong clock${otherRemedy}`
  );
}

/** Uses the largest unit in which the duration rounds to at least 3: "48 hours", but "3 days". */
function describeDuration(ms: number): string {
  const units = Object.entries({ days: 86_400_000, hours: 3_600_000, minutes: 60_000 });
  const [name, unitMs] = units.find(([, eachMs]) => ms >= 2.5 * eachMs) ?? ['seconds', 1000];
  return `${Math.round(ms / unitMs)} ${name}`;
}

export function rejectionError(rejection: Rejection, nodeId: NodeId): ConsensusError {
  switch (rejection.code) {
    case 'not-leader':
      return new NotLeaderError(nodeId, rejection.leaderId, rejection.leaderNode);
    case 'transfer-in-progress':
      return new NotLeaderError(
        nodeId,
        null,
        null,
        `leadership is being transferred to node ${rejection.to}; retry shortly`,
      );
    case 'clock-split': {
      // Use `QuorumNotEnoughError`, because followers and clients of every release already handle it as needed: they
      // retry, and report the error if the caller's deadline passes.
      const responded = [...rejection.earlier, ...rejection.later];
      const message = `writes wait because ${describeClockSplit(rejection, 'node')}`;
      return new QuorumNotEnoughError([...responded, ...rejection.missing], responded, message);
    }
    case 'too-many-uncommitted-bytes':
      return new BusyError(
        'maxUncommittedBytes',
        `${rejection.uncommittedBytes} bytes are uncommitted, the limit is ${rejection.limitBytes}; retry later, and check that a quorum is up`,
      );
    case 'too-many-reads':
      return new BusyError('maxPendingReads', `overloaded: ${rejection.limit} reads are pending; retry later`);
    case 'quorum-not-enough':
      return new QuorumNotEnoughError(rejection.voters, rejection.confirmed);
    case 'lease-expired':
      return new LeaseExpiredError(
        'the read lease expired; read with consistency "linearizable", or retry after a heartbeat. ' +
          'If this persists, check that a majority of the voters has leaseReads: true',
      );
    case 'lease-reads-disabled':
      return new LeaseExpiredError(
        'lease reads are disabled; set leaseReads: true, or read with consistency "linearizable"',
      );
    default:
      return changeError(rejection, nodeId);
  }
}

type ChangeRefusal = Exclude<MembershipRejection | TransferRejection, { code: 'not-leader' | 'transfer-in-progress' }>;

function nameNodes(ids: readonly NodeId[]): string {
  return ids.length === 1 ? `node ${ids[0]}` : `nodes ${ids.slice(0, -1).join(', ')} and ${ids.at(-1)}`;
}

function changeError(rejection: ChangeRefusal, nodeId: NodeId): ConsensusError {
  switch (rejection.code) {
    case 'change-in-progress':
      return new ChangeInProgressError(rejection.committed, rejection.pending);
    case 'already-initialized':
      return alreadyInitializedError(nodeId, rejection.lastLogId, rejection.hardState.term);
    case 'empty-membership':
      return new MembershipError(
        'empty membership: the last voter cannot be removed; add another voter first',
        rejection,
      );
    case 'learner-not-found':
      return new MembershipError(`learner not found: ${rejection.nodeId}; add it with addLearner first`, rejection);
    case 'no-majority': {
      const { voters, responsive } = rejection;
      const silent = voters.filter((id) => !responsive.includes(id));
      return new MembershipError(
        `the voters would be ${nameNodes(voters)}, but there is no response from ${nameNodes(silent)}; without a majority, ` +
          `no writes or further changes would be possible. First repair or remove ${nameNodes(silent)}`,
        rejection,
      );
    }
    case 'invalid-node':
      return new MembershipError(`node ${rejection.nodeId} is invalid: ${rejection.reason}`, rejection);
    case 'not-in-members':
      return new MembershipError(
        `node ${rejection.nodeId} is not one of the initial members (${[...rejection.membership.nodes.keys()].join(', ')})`,
        rejection,
      );
    case 'not-a-voter':
      return new TransferError(`node ${rejection.to} is not a voter; only a voter can lead`);
    case 'no-target':
      return new TransferError('there is no other voter to transfer leadership to');
    case 'transfer-timed-out':
      return new TransferError(
        `node ${rejection.to} did not take over: it is unreachable, or needed longer than an election timeout`,
      );
    default:
      return assertNever(rejection);
  }
}
