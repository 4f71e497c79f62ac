/** The host components for `zlayer-groups`. */

export type { SharedLogOptions } from './log/recover-shared-log.ts';
export { type KindInstance, memberOf, Replica, type StateCopy } from './replica.ts';
export { type ReplicaDirectory, Replicas, withLabel } from './replicas.ts';
export { memorySharedLogStores, openSharedLog, SharedLog } from './shared-log.ts';
export { REPLICA_MESSAGES, REPLICA_REQUEST, type ReplicaId } from './shared-network.ts';
