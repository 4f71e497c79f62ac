/**
 * The position of a database in the replicated log. The position is stored in one row of the database. Every batch of
 * page changes updates that row in the same SQLite transaction as the data. The position therefore stays consistent
 * with the data when a batch is undone or the tail of the WAL is lost.
 */
import type { DatabaseSync } from 'node:sqlite';
import type { Checksum } from '../file/page-checksums.ts';
import type { ReplicaFile } from '../file/replica-file.ts';
import { Connection } from '../sql/connection.ts';
import { sql } from '../sql/sql.ts';
import { despiteSchema } from '../sql/unreadable-schema.ts';

export interface Position {
  /** Random ID of the latest batch; 32 zeros before the first batch. */
  readonly batchId: string;
  /** ID of the batch that precedes the latest batch. */
  readonly previousId: string;
  /**
   * The checksum of the database before the latest batch. The checksum after the batch cannot be stored here, because
   * it depends on the contents of this row.
   */
  readonly previousChecksum: Checksum;
  /**
   * How far the writing node had applied the log when it executed the latest batch, as an encoded `AppliedState`. Null
   * before the first batch.
   */
  readonly appliedBefore: Uint8Array | null;
}

/** The position of a batch that has no ID yet. */
export type NextPosition = Omit<Position, 'batchId'>;

export const NO_BATCH_ID: string = '0'.repeat(32);

const NO_POSITION: Position = {
  batchId: NO_BATCH_ID,
  previousId: NO_BATCH_ID,
  previousChecksum: '',
  appliedBefore: null,
};

const CREATE = `CREATE TABLE IF NOT EXISTS zlayer_position
  (id INTEGER PRIMARY KEY, batch_id TEXT NOT NULL, previous_id TEXT NOT NULL, previous_checksum TEXT NOT NULL,
  applied_before BLOB NOT NULL)`;
const MOVE = `REPLACE INTO zlayer_position VALUES (0, ?, ?, ?, ?)`;
const HAS_TABLE = sql`SELECT 1 FROM sqlite_schema WHERE name = 'zlayer_position'`;
const READ = sql`SELECT batch_id AS batchId, previous_id AS previousId, previous_checksum AS previousChecksum,
  applied_before AS appliedBefore FROM zlayer_position`;

export function readPosition(connection: Connection): Position {
  const row = despiteSchema(connection.database, () =>
    connection.get(HAS_TABLE) === undefined ? undefined : connection.get(READ),
  );
  // Safe: READ selects exactly these fields.
  return (row as Position | undefined) ?? NO_POSITION;
}

/** Updates the position row for the batch being written, and returns the batch's new ID. */
export function movePosition(
  writer: DatabaseSync,
  { previousId, previousChecksum, appliedBefore }: NextPosition,
  randomId: ReplicaFile['randomId'],
): string {
  const connection = Connection.of(writer);
  connection.prepareOwn(CREATE).get();
  // The ID is not generated in SQL, because an extension could replace SQLite's random functions.
  const batchId = randomId(16);
  connection.prepareOwn(MOVE).get(batchId, previousId, previousChecksum, appliedBefore);
  return batchId;
}
