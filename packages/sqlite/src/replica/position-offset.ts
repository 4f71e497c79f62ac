/**
 * Keeps `Database.position` increasing when a new cluster starts from an existing database.
 *
 * The new log starts at index 1, but applications may remember positions from the old cluster, and a watch that resumed
 * from an old position would skip all changes until the new log reached that position. So the import stores an offset
 * that is added to every log index. The offset is the current time in microseconds.
 *
 * A disaster recovery also uses the clock: the log continues at an index equal to the current time in microseconds. A
 * later recovery therefore moves the log index past the offset, and from then on the offset is no longer added.
 */
import type { DatabaseSync } from 'node:sqlite';
import type { LogIndex } from 'zlayer-consensus';
import { recoveryIndex } from 'zlayer-consensus/toolkit';
import { Connection } from '../sql/connection.ts';
import { sql } from '../sql/sql.ts';
import { despiteSchema } from '../sql/unreadable-schema.ts';
import { readPosition } from './position.ts';
import { decodeAppliedState } from './state-machine/entries.ts';

const HAS_TABLE = sql`SELECT 1 FROM sqlite_schema WHERE name = 'zlayer_offset'`;
const READ = sql`SELECT value FROM zlayer_offset`;

/** Returns the stored offset, or 0 if the database was not imported. */
export function readOffset(connection: Connection): number {
  return despiteSchema(connection.database, () =>
    connection.get(HAS_TABLE) === undefined ? 0 : Number(Object(connection.get(READ))['value']),
  );
}

/**
 * Returns the offset for a new cluster that starts from this database.
 * @throws RangeError if the offset is not above the database's position, or if `bumpIndex` is missing and the wall clock
 * is over a minute earlier than the database's last transaction
 */
export function nextOffset(database: DatabaseSync, bumpIndex?: number): number {
  const connection = Connection.of(database);
  const { appliedBefore } = readPosition(connection);
  const applied = appliedBefore === null ? null : decodeAppliedState(appliedBefore);
  const lastIndex = positionOf(applied?.lastApplied.index ?? 0, readOffset(connection));
  const remedy =
    'correct the clock, or use `zlayer-sqlite restore --bump-index` with a number above every earlier position';
  return recoveryIndex({ lastIndex, lastTimeMs: applied?.lastTimeMs, bumpIndex, remedy });
}

/** Stores the offset in the copy being imported, while the copy still has its position from the old cluster. */
export function writeOffset(writer: DatabaseSync): void {
  const connection = Connection.of(writer);
  const isChosen = readPosition(connection).appliedBefore === null && readOffset(connection) > 0;
  if (!isChosen) {
    storeOffset(writer, nextOffset(writer));
  }
}

/** Makes the import of this copy use `offset`. An offset without a position marks that choice. */
export function chooseOffset(copy: DatabaseSync, offset: number): void {
  copy.exec('DROP TABLE IF EXISTS zlayer_position');
  storeOffset(copy, offset);
}

function storeOffset(writer: DatabaseSync, offset: number): void {
  writer.exec(`DROP TABLE IF EXISTS zlayer_offset; CREATE TABLE zlayer_offset AS SELECT ${offset} AS value`);
}

export function positionOf(index: LogIndex, offset: number): number {
  return index < offset ? index + offset : index;
}

/** Returns the log index at which a node reaches `position`. A position from an earlier cluster is already reached. */
export function indexOf(position: number, offset: number, appliedIndex: LogIndex): LogIndex {
  return appliedIndex < offset ? Math.max(0, position - offset) : position;
}
