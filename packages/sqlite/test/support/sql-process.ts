/** The child process behind `OtherProcess`. */
import { DatabaseSync } from 'node:sqlite';
import type { SqlResponse } from './other-process.ts';

const database = new DatabaseSync(process.argv[2] ?? '');

function run(sql: string): SqlResponse {
  try {
    return { values: Object.values(database.prepare(sql).get() ?? {}), error: null };
  } catch (error) {
    return { values: [], error: error instanceof Error ? error.message : String(error) };
  }
}

process.on('disconnect', () => process.exit());
process.on('message', ({ sql }: { readonly sql: string }) => process.send?.(run(sql)));
