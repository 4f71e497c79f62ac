/**
 * The formats and adapters with which `zlayer-consensus-testing` and the benchmarks simulate disks and networks.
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
export { LogView } from './adapters/storage/wal/log-view.ts';
export { envelopeTo } from './base/ports/network.ts';
export { encodeBatch, NO_TAG } from './codec/batch.ts';
export { toRemoteFailure } from './codec/rpc/remote-error.ts';
export { CheckedCodec } from './engine/apply/checked-codec.ts';
export { ReplicatedState } from './engine/apply/replicated-state.ts';
export type { AppliedSnapshot } from './engine/apply/session-storage.ts';
