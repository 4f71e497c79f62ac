/**
 * Many Raft groups per host: a replicated object or database for each key. Start with `startHost`.
 *
 * @module zlayer-groups
 */

export type { BackupState } from './backup/backup-states.ts';
export { readBackupStates } from './backup/backup-states.ts';
export type { DeleteOptions, GroupPage, ListedGroup, ListOptions, ListQuery } from './catalogue/listing.ts';
export type { GroupName } from './catalogue/names.ts';
export type { BackupReport } from './client/backup-groups.ts';
export type { BackupOptions } from './client/batch.ts';
export type { DrainOptions } from './client/client.ts';
export { GroupClient } from './client/client.ts';
export type { ReplaceStateOptions, ReplaceStateReport } from './client/replace-state.ts';
export type { RestoreOptions, RestorePauseNotice, RestoreReport } from './client/restore-groups.ts';
export type { ResumeOptions, ResumeReport } from './client/resume-groups.ts';
export type { UpgradeOptions, UpgradeReport } from './client/upgrade-groups.ts';
export type { Host } from './host/host.ts';
export type { HostSettings } from './host/host-parts.ts';
export type { OpenOptions } from './host/open.ts';
export type { HostOptions } from './host/start-host.ts';
export { startHost } from './host/start-host.ts';
export { NoGroupError, NoReplicaError } from './replicas/errors.ts';
export type { KindInstance, StateCopy } from './replicas/replica.ts';
export type { CallsOf, Group, GroupQuery, GroupReader } from './routing/group.ts';
export type {
  HandleOf,
  Kind,
  KindFiles,
  Kinds,
  MemoryCalls,
  MemoryKindOptions,
  OpenableKind,
  OpenableNames,
} from './routing/kinds.ts';
export { memoryKind } from './routing/kinds.ts';
export type { LocalReplica, PeerReplica, ReplicaContext, ReplicaInfo } from './routing/local-replica.ts';
export type {
  GroupsStatus,
  HostLoad,
  HostStatus,
  NotableGroups,
  StuckGroup,
  UnhealthyGroup,
  UnhealthyReason,
} from './status/status.ts';
export type { DivergedGroup, ReplacedGroup } from './upkeep/diverged-groups.ts';
