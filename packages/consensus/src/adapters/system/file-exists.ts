import { statSync } from 'node:fs';

/**
 * Like `existsSync`, but throws if the answer is unknown. `existsSync` returns false after any error, such as `EIO` or
 * `EACCES`, so that a caller would take data for missing, and skip or replace it.
 */
export function fileExists(path: string): boolean {
  try {
    return statSync(path, { throwIfNoEntry: false }) !== undefined;
  } catch (error) {
    // Only newer versions of Node.js treat a path below a regular file as missing.
    if (Object(error).code === 'ENOTDIR') {
      return false;
    }
    throw error;
  }
}
