/**
 * The interfaces that adapters implement (state machine, stores, network, codec and clock), and the data that they
 * exchange with a node.
 *
 * @module zlayer-consensus/ports
 */

export type { Entry, EntryKind } from '../../core/entry.ts';
export { blankEntry, canFollow, lastIndexOf, lastLogIdOf, membershipEntry, normalEntry } from '../../core/entry.ts';
export type { HardState, LossMark } from '../../core/hard-state.ts';
export { INITIAL_HARD_STATE, withLossMark } from '../../core/hard-state.ts';
export { compareLogIds, isSameLogId, logId, NO_LOG_ID } from '../../core/ids.ts';
export type { RangeSize } from '../../core/log/log-sizes.ts';
export { NO_MEMBERSHIP } from '../../core/membership/membership.ts';
export type {
  AppendRequest,
  HeartbeatRequest,
  HeartbeatResponse,
  Message,
  SnapshotMeta,
  SnapshotOffer,
} from '../../core/message.ts';
export type { AccessCall, Authorize, Caller, Identity, Role } from './access.ts';
export type { Clock, NodePorts, Random, TimerHandle, Timers } from './clock.ts';
export type { Codec } from './codec.ts';
export type { FileSystem, OpenFile } from './file-system.ts';
export type { LogStore, LogStoreOpenOptions, LogStoreState, StoreIdentity, StoreOptions } from './log-store.ts';
export type {
  BootstrapInfo,
  Envelope,
  HandshakeOptions,
  HandshakeResponse,
  InboundHandler,
  InboundRequestOptions,
  LocalIdentity,
  Network,
  NetworkSettings,
  Peer,
  PeerConnection,
  PeerEvents,
  PeerRequest,
  PeerResponse,
  RemoteFailure,
} from './network.ts';
export { PROTOCOL_MAX, PROTOCOL_MIN } from './network.ts';
export type { NodeStorage } from './node-storage.ts';
export type {
  CorruptSnapshot,
  SnapshotHeader,
  SnapshotReader,
  SnapshotStore,
  SnapshotWriter,
  StateVerdict,
  StoredSnapshot,
} from './snapshot-store.ts';
export type {
  AppliedState,
  Command,
  Commands,
  ContentChecksum,
  InPlaceSnapshot,
  RequestVersions,
  SizedChecksum,
  SnapshotFormat,
  StateChecksum,
  StateMachine,
  StateRecord,
  StateSnapshot,
  TrackedReads,
  Trial,
  VersionDeclarations,
} from './state-machine.ts';
export { IN_PLACE_FORMAT } from './state-machine.ts';
export type { Logger, Observer, TextLogger } from './telemetry.ts';
