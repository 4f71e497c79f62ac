/**
 * A replicated state machine, as an application uses it. Begin with `startNode`.
 *
 * @module zlayer-consensus
 */

export type { AppliedRequest, ChangesOptions } from './apply/change-feed.ts';
export type { CallOptions } from './base/deadline.ts';
export type { ErrorCode, Retry } from './base/error-codes.ts';
export { ERROR_CODES } from './base/error-codes.ts';
export type { ConfigProblem, LeaderNode, PeerRefusal, ThrownError } from './base/errors.ts';
export {
  AlreadyInitializedError,
  ApplyFailedError,
  BusyError,
  ChangeInProgressError,
  CompactedError,
  ConfigError,
  ConsensusError,
  CorruptionError,
  FatalError,
  IdentityError,
  IndeterminateError,
  InvalidRequestError,
  LeaseExpiredError,
  MembershipError,
  NoClusterError,
  NoSpaceError,
  NotLeaderError,
  PayloadTooLargeError,
  PeerRefusedError,
  ProtocolError,
  QuorumNotEnoughError,
  SerializationError,
  SessionExpiredError,
  SnapshotError,
  StoppedError,
  StorageError,
  TimeoutError,
  TransferError,
  UnauthenticatedError,
  UnreachableError,
} from './base/errors.ts';
export type { Session, SessionCallOptions, SessionOptions } from './client/session.ts';
export type { BootstrapIfNeededOptions } from './cluster/auto-bootstrap.ts';
export type { AutopilotOptions } from './cluster/autopilot.ts';
export { startAutopilot } from './cluster/autopilot.ts';
export type { AddLearnerOptions, AddMemberOptions, RemoveMemberOptions } from './cluster/members.ts';
export { msgpackCodec } from './codec/msgpack-codec.ts';
export type { ConsensusConfig } from './config.ts';
export { DEFAULT_CONFIG, resolveConfig } from './config.ts';
export type { Entry, EntryKind } from './core/entry.ts';
export type { HardState, LossMark } from './core/hard-state.ts';
export type { LogId, LogIndex, NodeId, Term } from './core/ids.ts';
export type { ProgressState } from './core/leader/progress.ts';
export type {
  BasicNode,
  JsonValue,
  Membership,
  MembershipChange,
  StoredMembership,
} from './core/membership/membership.ts';
export type { Message, SnapshotMeta, SnapshotOffer } from './core/message.ts';
export type { MembershipRejection, TransferInProgress } from './core/rejection.ts';
export type { RoleName } from './core/role/role.ts';
export type { StartProgress } from './engine/start-progress.ts';
export type { BootstrapOptions, QueryFunction } from './node/consensus-node.ts';
export { ConsensusNode } from './node/consensus-node.ts';
export type { NodePorts } from './node/consensus-node-builder.ts';
export { ConsensusNodeBuilder } from './node/consensus-node-builder.ts';
export type { Metric, Vote } from './node/metric.ts';
export type { Raft } from './node/raft.ts';
export type { ChangeMembershipOptions } from './node/raft-calls.ts';
export type { Wait } from './node/wait.ts';
export type { DeepReadonly } from './ports/apply-function.ts';
export { FailedRequest } from './ports/apply-function.ts';
export type { Clock, Random, TimerHandle, Timers } from './ports/clock.ts';
export type { Codec } from './ports/codec.ts';
export type { LogStore, LogStoreOpenOptions, LogStoreState, StoreIdentity, StoreOptions } from './ports/log-store.ts';
export type {
  BootstrapInfo,
  Envelope,
  HandshakeOptions,
  HandshakeResponse,
  InboundHandler,
  LocalIdentity,
  Network,
  NetworkSettings,
  Peer,
  PeerConnection,
  PeerEvents,
  PeerRequest,
  PeerResponse,
  RemoteFailure,
} from './ports/network.ts';
export { PROTOCOL_MAX, PROTOCOL_MIN } from './ports/network.ts';
export type { NodeStorage } from './ports/node-storage.ts';
export type {
  CorruptSnapshot,
  SnapshotHeader,
  SnapshotReader,
  SnapshotStore,
  SnapshotWriter,
  StoredSnapshot,
} from './ports/snapshot-store.ts';
export type {
  AppliedState,
  ApplyResult,
  ContentChecksum,
  KeepResponse,
  RequestVersions,
  StateMachine,
  StateRecord,
  StateSnapshot,
  TakeRecords,
} from './ports/state-machine.ts';
export { IN_PLACE_FORMAT } from './ports/state-machine.ts';
export type { Logger, Observer } from './ports/telemetry.ts';
export type { LeaderInfo } from './rpc/leadership.ts';
export type { ProposeOptions } from './rpc/proposer.ts';
export type { ReadConsistency, ReadOptions } from './rpc/reader.ts';
export type { CallHandler, OnCallOptions } from './rpc/service.ts';
export type { CommonNodeOptions, NodeOptions, StateElsewhere, StateInMemory } from './start-node.ts';
export { startNode } from './start-node.ts';
export type { DurableStorage, DurableStorageOptions } from './storage/data-directory.ts';
export { openDurableStorage } from './storage/data-directory.ts';
export type { LockOptions } from './system/directory-lock.ts';
export { consoleLogger } from './system/logging.ts';
export { stopOnSignals } from './system/stop-on-signals.ts';
export type { NodeEvent } from './telemetry/events.ts';
export type { HealthCode, HealthReason, NodeHealth } from './telemetry/health-reason.ts';
export { HEALTH_CODES, HEALTH_WARNINGS } from './telemetry/health-reason.ts';
export type { RaftMetrics, ReplicationStatus } from './telemetry/metrics.ts';
