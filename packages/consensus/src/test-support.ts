/**
 * The formats and adapters with which `zlayer-consensus-testing` and the benchmarks simulate disks and networks, and
 * the parts of its checks of `apply`.
 *
 * This API can change in any release. It is meant for the packages of this repository, which are released together.
 *
 * @module zlayer-consensus/test-support
 */

import './base/system/check-node-version.ts';

export {
  type CallPacket,
  MemRouter,
  type MessagePacket,
  type SendResult,
} from './adapters/network/memory/mem-router.ts';
export { findUnsavable } from './adapters/storage/memory/unsavable.ts';
export { LogView } from './adapters/storage/wal/log-view.ts';
export {
  awaitNextMillisecond,
  DATE_SHIFT_MS,
  type GlobalUse,
  isOwnCall,
  watchGlobals,
  watchRehearsal,
} from './adapters/system/watch-globals.ts';
export { atPlaceOf } from './base/error-text.ts';
export { envelopeTo } from './base/ports/network.ts';
export { encodeBatch, NO_TAG } from './codec/batch.ts';
export { toRemoteFailure } from './codec/rpc/remote-error.ts';
export { CheckedCodec } from './engine/apply/checked-codec.ts';
export { ReplicatedState } from './engine/apply/replicated-state.ts';
export type { AppliedSnapshot } from './engine/apply/session-storage.ts';
