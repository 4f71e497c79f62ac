export type { EtcdOptions, JwtOptions } from './options.ts';
export type { RestoreOptions, RestoreReport } from './snapshot/restore-snapshot.ts';
export { restoreSnapshot } from './snapshot/restore-snapshot.ts';
export type { Etcd } from './start-etcd.ts';
export { startEtcd } from './start-etcd.ts';
