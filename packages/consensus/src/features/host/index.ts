/**
 * The host components for `zlayer-groups`. Applications must not import this module: it can change in any release.
 *
 * @module zlayer-consensus/internal/host
 */

import * as schema from '../../codec/rpc/schema.ts';

export { checkedFileSystem, isMissing } from '../../adapters/system/file-io.ts';
export { BackgroundTask } from '../../base/background-task.ts';
export { gracePeriodMs } from '../../base/config.ts';
export type { TimeLimit } from '../../base/deadline.ts';
export { CALL_OPTIONS } from '../../base/deadline.ts';
export { fatalError } from '../../base/errors.ts';
export { includesRole, permissionDenied, ROLES } from '../../base/ports/access.ts';
export { thrownOf } from '../../base/ports/apply-function.ts';
export { isClientId } from '../../base/ports/network.ts';
export { type MetricSpec, one } from '../../base/telemetry/metric-spec.ts';
export { FUNCTION, rule } from '../../base/validation.ts';
export { decodePeerRequest, encodePeerRequest } from '../../codec/peer/peer-bytes.ts';
export { callPeer, decodeReply, decodeRequest, encodeReply, encodeRequest } from '../../codec/rpc/methods.ts';
export { fromRemoteFailure } from '../../codec/rpc/remote-error.ts';
export type { Schema } from '../../codec/rpc/schema.ts';
export { encodeForSession, unwrapRequests } from '../../codec/session-bytes.ts';
export type { MembershipChange } from '../../core/membership/membership.ts';
export { Session } from '../../engine/calls/session.ts';
export { handleOf, type NodeHandle } from '../../node/node-handle.ts';
export { remoteCalls } from '../app/calls.ts';
export { Failover } from '../client/failover.ts';
export type { ClientDeps } from '../client/options.ts';
export { resolveClientOptions } from '../client/options.ts';
export type { SharedLogOptions } from './log/recover-shared-log.ts';
export type { KindInstance, StateCopy } from './replica.ts';
export { memberOf, Replica } from './replica.ts';
export type { ReplicaDirectory, ReplicaSpec } from './replicas.ts';
export { Replicas, withLabel } from './replicas.ts';
export type { ReplicaSource } from './restored-replica.ts';
export type { GroupId } from './shared-log.ts';
export { memorySharedLogStores, openSharedLog, SharedLog } from './shared-log.ts';
export type { ReplicaId } from './shared-network.ts';
export { REPLICA_MESSAGES, REPLICA_REQUEST } from './shared-network.ts';
export { schema };
