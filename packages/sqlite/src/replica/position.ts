/**
 * Where in the replicated log a database is: one row of its own, which every group changes in its transaction. So it
 * is always as true as the data beside it, also when a group is undone or the end of SQLite's log is lost.
 */
import type { DatabaseSync } from 'node:sqlite';
import { Connection } from '../sql/connection.ts';
import { sql } from '../sql/sql.ts';

export interface Position {
  /** Names the newest group in the database; 32 zeros before the first. */
  readonly batchId: string;
  /** The group that the database had before it. */
  readonly previousId: string;
  /** How far the origin had applied the log when it ran that group, as it was given; null before the first. */
  readonly appliedBefore: Uint8Array | null;
  /** How long other nodes let the origin of the group go on alone, ms; 0 for most groups. */
  readonly holdMs: number;
}

/** What a group that is about to be written says of itself. */
export type NextPosition = Omit<Position, 'batchId'>;

export const NO_BATCH_ID: string = '0'.repeat(32);

const NO_POSITION: Position = { batchId: NO_BATCH_ID, previousId: NO_BATCH_ID, appliedBefore: null, holdMs: 0 };

const CREATE = `CREATE TABLE IF NOT EXISTS zlayer_position
  (id INTEGER PRIMARY KEY, batch_id TEXT NOT NULL, previous_id TEXT NOT NULL, applied_before BLOB NOT NULL,
  hold_ms INTEGER NOT NULL)`;
const MOVE = `REPLACE INTO zlayer_position VALUES (0, lower(hex(randomblob(16))), ?, ?, ?) RETURNING batch_id`;
const HAS_TABLE = sql`SELECT 1 FROM sqlite_schema WHERE name = 'zlayer_position'`;
const READ = sql`SELECT batch_id AS batchId, previous_id AS previousId, applied_before AS appliedBefore,
  hold_ms AS holdMs FROM zlayer_position`;

export function readPosition(connection: Connection): Position {
  const row = connection.get(HAS_TABLE) === undefined ? undefined : connection.get(READ);
  // A cast: these are the columns of READ.
  return (row as Position | undefined) ?? NO_POSITION;
}

/** Gives the group that is being written an id, and returns it. */
export function movePosition(writer: DatabaseSync, { previousId, appliedBefore, holdMs }: NextPosition): string {
  const connection = Connection.of(writer);
  connection.prepareOwn(CREATE).get();
  return String(connection.prepareOwn(MOVE).get(previousId, appliedBefore, holdMs)?.['batch_id']);
}
