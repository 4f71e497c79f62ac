/** The numbers that `Math.random` returns for a log entry. The algorithm must never change, or replicas diverge. */

import { secretBytes, secretOf } from './entry-secret.ts';
import type { ApplyContext } from './ports/apply-function.ts';

/** The number of steps after which each bit of a seed word has affected the whole state of the generator. */
const MIXING_STEPS = 12;

/**
 * Returns a generator of numbers in [0, 1), which is sfc32 of PractRand. It is independent of `seededRandom`, so a logger
 * that calls `Math.random` on one node does not change what `context.random` returns there.
 */
export function entryRandom(context: ApplyContext): () => number {
  let [a, b, c, counter] = [0, 0, 0, 1];
  const next = (): number => {
    const result = (a + b + counter) | 0;
    counter = (counter + 1) | 0;
    a = b ^ (b >>> 9);
    b = (c + (c << 3)) | 0;
    c = (((c << 21) | (c >>> 11)) + result) | 0;
    return result >>> 0;
  };
  for (const seed of seedsOf(context)) {
    a ^= seed;
    b ^= seed / 2 ** 32;
    for (let step = 0; step < MIXING_STEPS; step += 1) {
      next();
    }
  }
  return () => ((next() >>> 5) * 2 ** 26 + (next() >>> 6)) / 2 ** 53;
}

function seedsOf(context: ApplyContext): readonly number[] {
  const { logId, timeMs, version, nonce } = context;
  const secret = secretOf(context);
  if (secret === null) {
    return [logId.term, logId.index, timeMs, version, nonce];
  }
  const bytes = secretBytes(secret, context, 'Math.random');
  return [0, 6, 12].map((offset) => bytes.readUIntBE(offset, 6));
}
