/**
 * Limits the size of a tenant's database. Only the node that executes a transaction checks the limit, so hosts may have
 * different limits.
 */

import type { DatabaseSync } from 'node:sqlite';
import { NoSpaceError } from 'zlayer-consensus';
import { Connection } from '../sql/connection.ts';

/**
 * Measures the database at the start of a transaction. Call the returned function at the end of the transaction. Free
 * pages do not count, so a database at its limit can delete rows and then reuse their space.
 * @returns A function that throws `NO_SPACE` if the transaction has grown the database, and left it above `maxBytes`.
 */
export function limitGrowth(writer: DatabaseSync, maxBytes: number): () => void {
  if (maxBytes === Number.POSITIVE_INFINITY) {
    return () => undefined;
  }
  const connection = Connection.of(writer);
  const pragma = (name: string): number => Number(connection.prepareOwn(`PRAGMA ${name}`).get()?.[name]);
  const usedBytes = (): number => (pragma('page_count') - pragma('freelist_count')) * pragma('page_size');
  const beforeBytes = usedBytes();
  return () => {
    const afterBytes = usedBytes();
    const hasGrown = afterBytes > beforeBytes;
    if (hasGrown && afterBytes > maxBytes) {
      const problem = `the database would have ${afterBytes} bytes, more than ${maxBytes} (maxBytes)`;
      throw new NoSpaceError([], 0, `${problem}: delete rows, or raise the limit`);
    }
  };
}
