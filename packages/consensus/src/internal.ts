/**
 * Formats and helpers that the packages of this repository share. Applications must not import this module: it can
 * change in any release, which is safe only because all these packages are released with the same version.
 *
 * @module zlayer-consensus/internal
 * @internal
 */

import './system/check-node-version.ts';

export { ApplyGuard } from './apply/apply-guard.ts';
export { CheckedCodec } from './apply/checked-codec.ts';
export { logOf } from './apply/log-reader.ts';
export { ReplicatedState } from './apply/replicated-state.ts';
export type { AppliedSnapshot } from './apply/session-storage.ts';
export { abortable, whenAborted } from './base/abort.ts';
export { Deadline, withTimeout } from './base/deadline.ts';
export { describeValue } from './base/errors.ts';
export { Histogram } from './base/histogram.ts';
export { isError } from './base/realm.ts';
export type { RetryPolicy } from './base/retry.ts';
export { fixedPause, isLeaderChange, isTransient, retry, sleep } from './base/retry.ts';
export type { OptionRules } from './base/validation.ts';
export {
  BOOLEAN,
  COUNT,
  checkOptions,
  POSITIVE,
  required,
  SIGNAL,
  STRING,
  SYNC_FUNCTION,
} from './base/validation.ts';
export { encodeBatch, NO_TAG } from './codec/batch.ts';
export type { MakeError } from './codec/bytes.ts';
export { ByteReader, ByteWriter, corruptionErrorIn, putU32 } from './codec/bytes.ts';
export { hex } from './codec/checksummed-bytes.ts';
export { crcIn, crcOf } from './codec/crc.ts';
export { splitFrames } from './codec/frame-stream.ts';
export { decodePooledMessage, encodeMessage } from './codec/message-bytes.ts';
export { ValueCodec } from './codec/msgpack-codec.ts';
export { encodeFrame } from './codec/peer-frame.ts';
export { toRemoteFailure } from './codec/remote-error.ts';
export { wrapPlain } from './codec/session-bytes.ts';
export { decodeAppliedState, encodeAppliedState } from './codec/store-bytes.ts';
export { entryBytes } from './core/entry.ts';
export { frozen } from './core/frozen.ts';
export { COUNTER_MAX } from './core/ids.ts';
export {
  ACCESS_OPTIONS,
  authenticateCaller,
  foreignSiteProblem,
  isWithdrawn,
  resolveAccess,
} from './network/http/callers.ts';
export { limitConnections, markAuthenticated } from './network/http/connection-limits.ts';
export { parseAddress } from './network/http/peer-address.ts';
export { listenAt } from './network/http/raft-service.ts';
export { ServiceCounters } from './network/http/server-stream.ts';
export { TlsRotation } from './network/http/tls.ts';
export type { CallPacket, MessagePacket, SendResult } from './network/memory/mem-router.ts';
export { MemRouter } from './network/memory/mem-router.ts';
export { recoveryIndex } from './offline/new-cluster.ts';
export type { Caller, Identity } from './ports/access.ts';
export { checkAccess, checkRole, limitRole, PendingDecision, requestAccess } from './ports/access.ts';
export { assertSynchronous, entryFailure } from './ports/apply-function.ts';
export { envelopeTo } from './ports/network.ts';
export { COMMON_NODE_OPTIONS } from './start-node.ts';
export { checkStoreOwner, storeName } from './storage/store-identity.ts';
export { decodeHighWaterMark, HIGH_WATER_NAME } from './storage/wal/high-water-mark.ts';
export {
  BATCH_HEADER_BYTES,
  batchAt,
  batchesFrom,
  putEndMarker,
  readSegmentHeader,
  SEGMENT_HEADER_BYTES,
} from './storage/wal/log-format.ts';
/** Used only by the benchmarks, which run from source, so no declarations are published. @internal */
export { LogView } from './storage/wal/log-view.ts';
export { adaptLogger, withPlainErrors } from './system/adapt-logger.ts';
export type { DirectoryLock } from './system/directory-lock.ts';
export { LOCK_OPTIONS, lockDirectory } from './system/directory-lock.ts';
export { CORRUPTION_HINT } from './system/file-io.ts';
export { fileModeFor } from './system/file-modes.ts';
export { guardLogger, NO_OBSERVER } from './system/logging.ts';
export { releaseBuffer } from './system/release-buffer.ts';
export type { Retry } from './system/system-file-system.ts';
export { fileId, retryTransient, systemFileSystem, systemFileSystemWith } from './system/system-file-system.ts';
export { backgroundTimers, systemClock, systemRandom, systemTimers } from './system/system-ports.ts';
export { Events } from './telemetry/events.ts';
export { measurementsOf } from './telemetry/measured.ts';
export { histogramLines, labelText } from './telemetry/prometheus-text.ts';
