/**
 * Keeps the positions that applications see increasing when a new cluster begins with an existing database.
 *
 * The log of that cluster begins at index 1, but applications remember positions of the old one. A watch that resumed from
 * one would skip all changes up to it. So the import stores the index that a recovery of the library would jump to, the
 * time in microseconds, and it is added to every log index. A later recovery moves the log itself beyond it.
 */
import type { DatabaseSync } from 'node:sqlite';
import type { LogIndex } from 'zlayer-consensus';
import { recoveryIndex } from 'zlayer-consensus/internal';
import { readPosition } from '../replica/position.ts';
import { Connection } from '../sql/connection.ts';
import { sql } from '../sql/sql.ts';
import { decodeAppliedState } from '../state-machine/entries.ts';

const HAS_TABLE = sql`SELECT 1 FROM sqlite_schema WHERE name = 'zlayer_offset'`;
const READ = sql`SELECT value FROM zlayer_offset`;

/** 0 for a database that was not imported. */
export function readOffset(connection: Connection): number {
  return connection.get(HAS_TABLE) === undefined ? 0 : Number(Object(connection.get(READ)).value);
}

/**
 * To be called in the copy that is imported, while it still has the position of its old cluster.
 * @throws RangeError if the wall clock is behind that position
 */
export function writeOffset(writer: DatabaseSync): void {
  const connection = Connection.of(writer);
  const { appliedBefore } = readPosition(connection);
  const oldIndex = appliedBefore === null ? 0 : decodeAppliedState(appliedBefore).lastApplied.index;
  const offset = recoveryIndex({ lastIndex: positionOf(oldIndex, readOffset(connection)) });
  writer.exec(`DROP TABLE IF EXISTS zlayer_offset; CREATE TABLE zlayer_offset AS SELECT ${offset} AS value`);
}

export function positionOf(index: LogIndex, offset: number): number {
  return index < offset ? index + offset : index;
}

/** The index that a node at `appliedIndex` must reach to be at `position`. Positions of earlier clusters are reached. */
export function indexOf(position: number, offset: number, appliedIndex: LogIndex): LogIndex {
  return appliedIndex < offset ? Math.max(0, position - offset) : position;
}
