import { statSync } from 'node:fs';

/**
 * Like `existsSync`, but throws if the answer is unknown. `existsSync` returns false after any error, such as `EIO`.
 * A node would then take its database for missing, and remove the WAL in order to create a new one.
 */
export function fileExists(path: string): boolean {
  return statSync(path, { throwIfNoEntry: false }) !== undefined;
}
