export type { RestoreOptions, RestoreReport } from './start/restore-snapshot.ts';
export { restoreSnapshot } from './start/restore-snapshot.ts';
export type { Etcd } from './start/start-etcd.ts';
export { startEtcd } from './start/start-etcd.ts';
export type { EtcdOptions, JwtOptions } from './wire/options.ts';
