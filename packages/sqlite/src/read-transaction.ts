/** A connection that always is in a read transaction, so that it sees one state until it is told to go on. */
import { DatabaseSync, type StatementSync } from 'node:sqlite';
import { Connection } from './sql/connection.ts';

export class ReadTransaction {
  readonly database: DatabaseSync;
  readonly connection: Connection;
  readonly #begin: StatementSync;
  readonly #look: StatementSync;
  readonly #end: StatementSync;

  constructor(path: string, busyTimeoutMs: number) {
    this.database = new DatabaseSync(path, { timeout: busyTimeoutMs });
    this.connection = Connection.of(this.database);
    this.database.exec('PRAGMA query_only = on');
    this.#begin = this.database.prepare('BEGIN');
    // SQLite takes the state with the first read, not with BEGIN.
    this.#look = this.database.prepare('SELECT 1 FROM sqlite_schema LIMIT 1');
    this.#end = this.database.prepare('COMMIT');
    this.renew();
  }

  /** Goes on to the newest commit. */
  renew(): void {
    this.release();
    this.#begin.run();
    this.#look.get();
  }

  /** Sees nothing until `renew`, and holds up no checkpoint. */
  release(): void {
    this.connection.release();
    if (this.database.isTransaction) {
      this.#end.run();
    }
  }
}
