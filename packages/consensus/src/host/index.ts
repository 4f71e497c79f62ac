/**
 * The host components for `zlayer-groups`. Applications must not import this module: it can change in any release.
 *
 * @module zlayer-consensus/internal/host
 */

import * as schema from '../codec/schema.ts';

export { remoteCalls } from '../app/calls.ts';
export type { TimeLimit } from '../base/deadline.ts';
export { CALL_OPTIONS } from '../base/deadline.ts';
export { fatalError } from '../base/errors.ts';
export { FUNCTION, rule } from '../base/validation.ts';
export { Failover } from '../client/failover.ts';
export type { ClientDeps } from '../client/options.ts';
export { resolveClientOptions } from '../client/options.ts';
export { Session } from '../client/session.ts';
export { BackgroundTask } from '../cluster/background-task.ts';
export { decodePeerRequest, encodePeerRequest } from '../codec/peer-bytes.ts';
export { fromRemoteFailure } from '../codec/remote-error.ts';
export type { Schema } from '../codec/schema.ts';
export { encodeForSession, unwrapRequests } from '../codec/session-bytes.ts';
export { gracePeriodMs } from '../config.ts';
export type { MembershipChange } from '../core/membership/membership.ts';
export type { StateCopy } from '../engine/node-hooks.ts';
export type { Runtime } from '../engine/runtime.ts';
export { includesRole, permissionDenied, ROLES } from '../ports/access.ts';
export { thrownOf } from '../ports/apply-function.ts';
export { isClientId } from '../ports/network.ts';
export { waitUntil } from '../rpc/leadership.ts';
export { callPeer, decodeReply, decodeRequest, encodeReply, encodeRequest } from '../rpc/methods.ts';
export { checkedFileSystem, isMissing } from '../system/file-io.ts';
export type { GroupMetrics } from '../telemetry/metrics.ts';
export type { SharedLogOptions } from './log/recover-shared-log.ts';
export { memberOf, Replica } from './replica.ts';
export type { ReplicaDirectory, ReplicaSpec } from './replicas.ts';
export { Replicas, withLabel } from './replicas.ts';
export type { ReplicaSource } from './restored-replica.ts';
export type { GroupId } from './shared-log.ts';
export { memorySharedLogStores, openSharedLog, SharedLog } from './shared-log.ts';
export type { ReplicaId } from './shared-network.ts';
export { REPLICA_MESSAGES, REPLICA_REQUEST } from './shared-network.ts';
export { schema };
