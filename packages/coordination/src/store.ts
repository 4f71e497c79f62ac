/**
 * The key-value store below the API of this package: its state machines, requests and watches. `zlayer-etcd` is built on it.
 *
 * This module can change in any release. It is meant for the packages of this repository, which are released together.
 *
 * @module zlayer-coordination/store
 */
export { ChangeQueue } from './client/change-queue.ts';
export { type CoordinateOptions, coordinate } from './client/coordination.ts';
export { storeApp } from './client/serve-clients.ts';
export { checkRequest, KEYS_PER_STEP } from './core/check-request.ts';
export { accessesOf, type RequestAccess } from './core/request-access.ts';
export type {
  BatchRequest,
  BatchResponse,
  CheckpointRequest,
  CompactRequest,
  DoneResponse,
  GrantRequest,
  ImportedKey,
  ImportRequest,
  RejectedResponse,
  RenewRequest,
  RenewResponse,
  Request,
  Response,
  RevokeRequest,
  ScannedPart,
  Setting,
  SettingRequest,
  SingleRequest,
  SingleResponse,
  SweepRequest,
} from './core/requests.ts';
export type { LeaseState } from './core/state.ts';
export { rejectionError } from './errors.ts';
export type { CoordinationStateMachine } from './state-machine/coordination-state-machine.ts';
export { diskStateMachine } from './state-machine/disk-state-machine.ts';
export { memoryStateMachine } from './state-machine/memory-state-machine.ts';
export type { StepwiseReader } from './state-machine/stepwise-reader.ts';
export type { Watch } from './watch/change-feed.ts';
export { eventBytes, type KeyEvent } from './watch/events.ts';
export type { WatchedRevision, WatchRequest } from './watch/watcher.ts';
