/**
 * The Raft algorithm as a deterministic state machine without I/O, for simulators, tests and custom runtimes.
 *
 * @module zlayer-consensus/core
 */

export type {
  Effect,
  InstallSnapshotEffect,
  OutgoingMessage,
  PersistEffect,
  ReplicateEffect,
  SnapshotDecision,
} from './effect.ts';
export type { Entry, EntryKind } from './entry.ts';
export { blankEntry, canFollow, lastIndexOf, lastLogIdOf, membershipEntry, normalEntry } from './entry.ts';
export type { HardState, LossMark } from './hard-state.ts';
export { INITIAL_HARD_STATE, withLossMark } from './hard-state.ts';
export type { LogId, LogIndex, NodeId, Term } from './ids.ts';
export { compareLogIds, isSameLogId, logId, NO_LOG_ID } from './ids.ts';
export type { Input, ReadPolicy, StepTime } from './input.ts';
export type { InvariantId } from './invariants.ts';
export { InvariantViolation } from './invariants.ts';
export type { RangeSize } from './log/log-sizes.ts';
export type { BasicNode, JsonValue, Membership, MembershipChange, StoredMembership } from './membership/membership.ts';
export { EMPTY_MEMBERSHIP, NO_MEMBERSHIP } from './membership/membership.ts';
export type {
  AppendRequest,
  AppendResponse,
  HeartbeatRequest,
  HeartbeatResponse,
  Hibernate,
  Message,
  PreVoteRequest,
  PreVoteResponse,
  SnapshotMeta,
  SnapshotOffer,
  SnapshotResponse,
  TimeoutNow,
  VoteRequest,
  VoteResponse,
} from './message.ts';
export type { CoreOptions } from './options.ts';
export { RaftCore } from './raft.ts';
export type {
  MembershipRejection,
  NotLeader,
  ProposalRejection,
  ReadRejection,
  TransferInProgress,
  TransferRejection,
} from './rejection.ts';
export type { Role, RoleName } from './role/role.ts';
export type { CoreState, InitialState } from './state.ts';
