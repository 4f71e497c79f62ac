// This import comes first, because it checks the version of Node.js.
import './system/node-sqlite.ts';

export type { BackupOptions } from './backup/options.ts';
export type { BackupPoint, BackupRange, RecoverOptions, RecoveryProgress, RecoveryReport } from './backup/recover.ts';
export { listBackups, recoverDatabase } from './backup/recover.ts';
export type { BackupStore } from './backup/store.ts';
export type { AsyncTransaction, AsyncTransactionOptions } from './database/async-transaction.ts';
export type { BaseDatabase, Database, TransactionOptions } from './database/database.ts';
export type { Migrations } from './database/migration-files.ts';
export { readMigrations } from './database/migration-files.ts';
export type { OnceOptions } from './database/once.ts';
export type { Changes, Transaction } from './database/transaction.ts';
export type { DatabaseMetrics } from './node/thread/database-node.ts';
export type { DatabaseOptions } from './open-database.ts';
export { openDatabase } from './open-database.ts';
export type { RemoteOptions } from './remote/options.ts';
export type { ApplyOutcome } from './replica/replica.ts';
export type { TableChange, WatchOptions } from './replica/watch/table-changes.ts';
export type { Column, StatementResult } from './sql/connection.ts';
export type { ReplicaFileErrorCode } from './sql/errors.ts';
export { ReplicaFileError } from './sql/errors.ts';
export type { Parameter, Prepared, PrepareOptions } from './sql/prepared.ts';
export type { Sql, SqlInput, SqlValue } from './sql/sql.ts';
export { sql } from './sql/sql.ts';
export type { SqlAggregate, SqlFunction, UserCode } from './sql/user-code.ts';
export type { Row, View } from './sql/view.ts';
