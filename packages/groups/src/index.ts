/**
 * Many Raft groups per host: a replicated object or database for each key. Start with `startHost`.
 *
 * @module zlayer-groups
 */

export type { BackupReport } from './backup/backup-groups.ts';
export type { BackupOptions } from './backup/batch.ts';
export type { RestoreOptions, RestoreReport } from './backup/restore-groups.ts';
export type { DrainOptions } from './client.ts';
export { GroupClient } from './client.ts';
export type { CallsOf, Group, GroupReader } from './group.ts';
export type { DeleteOptions, Host, HostNode } from './host.ts';
export type { HostSettings } from './host-parts.ts';
export type {
  HandleOf,
  Kind,
  KindFiles,
  Kinds,
  MemoryCalls,
  MemoryKindOptions,
  OpenableKind,
  OpenableNames,
} from './kinds.ts';
export { memoryKind } from './kinds.ts';
export type { GroupPage, ListedGroup, ListOptions, ListQuery } from './listing.ts';
export type { LocalReplica, PeerReplica, ReplicaContext, ReplicaInfo } from './local-replica.ts';
export type { GroupName } from './names.ts';
export type { OpenOptions } from './open.ts';
export type { KindInstance, StateCopy } from './replicas/replica.ts';
export type { HostOptions } from './start-host.ts';
export { startHost } from './start-host.ts';
export type { GroupsStatus, HostLoad, HostStatus, NotableGroups, UnhealthyGroup, UnhealthyReason } from './status.ts';
export type { UpgradeOptions, UpgradeReport } from './upgrade-groups.ts';
