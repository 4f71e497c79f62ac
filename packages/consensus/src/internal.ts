/**
 * Formats and helpers that the packages of this repository share. Applications must not import this module: it can
 * change in any release, which is safe only because all these packages are released with the same version.
 *
 * @module zlayer-consensus/internal
 * @internal
 */

import './base/system/check-node-version.ts';

export {
  ACCESS_OPTIONS,
  authenticateCaller,
  foreignSiteProblem,
  isWithdrawn,
  resolveAccess,
} from './adapters/network/http/callers.ts';
export { limitConnections, markAuthenticated } from './adapters/network/http/connection-limits.ts';
export { parseAddress } from './adapters/network/http/peer-address.ts';
export { listenAt } from './adapters/network/http/raft-service.ts';
export { ServiceCounters } from './adapters/network/http/server-stream.ts';
export { TlsRotation } from './adapters/network/http/tls.ts';
export type { CallPacket, MessagePacket, SendResult } from './adapters/network/memory/mem-router.ts';
export { MemRouter } from './adapters/network/memory/mem-router.ts';
export { hashOfValue } from './adapters/storage/memory/value-hash.ts';
export { decodeHighWaterMark, HIGH_WATER_NAME } from './adapters/storage/wal/high-water-mark.ts';
export {
  BATCH_HEADER_BYTES,
  batchAt,
  batchesFrom,
  putEndMarker,
  readSegmentHeader,
  SEGMENT_HEADER_BYTES,
} from './adapters/storage/wal/log-format.ts';
/** Used only by the benchmarks, which run from source, so no declarations are published. @internal */
export { LogView } from './adapters/storage/wal/log-view.ts';
export type { DirectoryLock } from './adapters/system/directory-lock.ts';
export { LOCK_OPTIONS, lockDirectory } from './adapters/system/directory-lock.ts';
export { fileModeFor } from './adapters/system/file-modes.ts';
export type { Retry } from './adapters/system/system-file-system.ts';
export {
  fileId,
  retryTransient,
  systemFileSystem,
  systemFileSystemWith,
} from './adapters/system/system-file-system.ts';
export { abortable, whenAborted } from './base/abort.ts';
export { Deadline, withTimeout } from './base/deadline.ts';
export { CORRUPTION_HINT, describeValue } from './base/errors.ts';
export { checkMigrations, MigrationRequest, migrationsWithin } from './base/migrations.ts';
export type { Caller, Identity } from './base/ports/access.ts';
export { checkAccess, checkRole, limitRole, PendingDecision, requestAccess } from './base/ports/access.ts';
export { assertSynchronous, entryFailure } from './base/ports/apply-function.ts';
export { envelopeTo } from './base/ports/network.ts';
export { isError } from './base/realm.ts';
export type { RetryPolicy } from './base/retry.ts';
export { fixedPause, isLeaderChange, isTransient, retry, sleep } from './base/retry.ts';
export { checkStoreOwner, storeName } from './base/storage/store-identity.ts';
export { releaseBuffer } from './base/system/release-buffer.ts';
export { backgroundTimers, systemClock, systemRandom, systemTimers } from './base/system/system-ports.ts';
export { adaptLogger, withPlainErrors } from './base/telemetry/adapt-logger.ts';
export { Events } from './base/telemetry/events.ts';
export { Histogram } from './base/telemetry/histogram.ts';
export { guardLogger, NO_OBSERVER } from './base/telemetry/logging.ts';
export { type MetricSpec, one } from './base/telemetry/metric-spec.ts';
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
export { splitFrames } from './codec/peer/frame-stream.ts';
export { decodePooledMessage, encodeMessage } from './codec/peer/message-bytes.ts';
export { encodeFrame } from './codec/peer/peer-frame.ts';
export { toRemoteFailure } from './codec/rpc/remote-error.ts';
export { wrapPlain } from './codec/session-bytes.ts';
export { decodeAppliedState, encodeAppliedState } from './codec/store-bytes.ts';
export { ValueCodec } from './codec/value/msgpack-codec.ts';
export { entryBytes } from './core/entry.ts';
export { frozen } from './core/frozen.ts';
export { COUNTER_MAX } from './core/ids.ts';
export { CheckedCodec } from './engine/apply/checked-codec.ts';
export { ReplicatedState } from './engine/apply/replicated-state.ts';
export type { AppliedSnapshot } from './engine/apply/session-storage.ts';
export { ApplyGuard } from './features/determinism/apply-guard.ts';
export { recoveryIndex } from './features/offline/new-cluster.ts';
export { histogramLines, labelText } from './features/operations/prometheus-text.ts';
export { handleOf, type NodeHandle } from './node/node-handle.ts';
export { COMMON_NODE_OPTIONS } from './start-node.ts';
