/** The package's only access to Node.js's random number generator. */
import { randomBytes } from 'node:crypto';

/** Returns `byteCount` random bytes as a hexadecimal string. */
export function randomId(byteCount: number): string {
  return randomBytes(byteCount).toString('hex');
}
