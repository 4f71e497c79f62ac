/** The module of each fuzz target. */

export type TargetName = 'codec' | 'disk' | 'sockets' | 'coordination' | 'etcd' | 'app' | 'groups' | 'sql';

export const TARGETS: Readonly<Record<TargetName, string>> = {
  codec: new URL('targets/codec-target.ts', import.meta.url).href,
  disk: new URL('targets/disk-target.ts', import.meta.url).href,
  sockets: new URL('targets/sockets-target.ts', import.meta.url).href,
  coordination: new URL('requests/coordination-target.ts', import.meta.url).href,
  etcd: new URL('requests/etcd-target.ts', import.meta.url).href,
  app: new URL('requests/app-target.ts', import.meta.url).href,
  groups: new URL('requests/groups-target.ts', import.meta.url).href,
  sql: new URL('sql/sql-target.ts', import.meta.url).href,
};

/** Safe: the keys of `TARGETS` are the target names. */
export const TARGET_NAMES: readonly TargetName[] = Object.keys(TARGETS) as TargetName[];
