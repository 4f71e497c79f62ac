/** Runs several transactions in one of SQLite's: each fails alone, and sees what those before it did. */
import type { DatabaseSync } from 'node:sqlite';
import { Connection } from '../sql/connection.ts';

export type Run = (writer: DatabaseSync) => void;

/** What a transaction threw, or null. */
export type Outcome = { readonly error: unknown } | null;

/** Throws when SQLite has rolled back everything, as it does on a full disk. */
export function runTransactions(writer: DatabaseSync, runs: readonly Run[]): readonly Outcome[] {
  const connection = Connection.of(writer);
  const [begin, release] = [connection.prepareOwn('SAVEPOINT zlayer'), connection.prepareOwn('RELEASE zlayer')];
  return runs.map((run) => {
    begin.get();
    try {
      run(writer);
      release.get();
      return null;
    } catch (error) {
      if (!writer.isTransaction) {
        throw error;
      }
      writer.exec('ROLLBACK TO zlayer; RELEASE zlayer');
      return { error };
    }
  });
}
