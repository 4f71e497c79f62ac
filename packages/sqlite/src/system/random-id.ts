/** Real randomness, kept apart from the rest of the package. */
import { randomBytes } from 'node:crypto';

/** As many hexadecimal digits as two for each byte. */
export function randomId(byteCount: number): string {
  return randomBytes(byteCount).toString('hex');
}
