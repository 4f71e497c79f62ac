/** Damages what a segment of a log holds. */
import type { LogStoreDamage } from '../../../../testing/src/conformance/log-store-place.ts';
import { SeededRandom } from '../../../../testing/src/seeded-random.ts';
import { type FoundFrame, framesOf } from './segment-file.ts';

/** The newest of what is meant has a flipped bit, or its batch is gone. */
export function damagedSegment(bytes: Uint8Array, { part, index, type, seed }: LogStoreDamage): Uint8Array {
  const wanted = part === 'last-purged' ? 'purge' : part;
  const frame = framesOf(bytes).findLast(
    (each) => each.type === wanted && (wanted !== 'entry' || each.index === index),
  );
  if (frame === undefined) {
    throw new Error(`there is no ${part} ${index} in the file`);
  }
  return type === 'remove' ? without(bytes, frame) : flipped(bytes, frame, seed);
}

function without(bytes: Uint8Array, { batch: [start, end] }: FoundFrame): Uint8Array {
  return Buffer.concat([bytes.subarray(0, start), bytes.subarray(end), new Uint8Array(end - start)]);
}

function flipped(bytes: Uint8Array, { start, end }: FoundFrame, seed: number): Uint8Array {
  const random = new SeededRandom(seed);
  const at = random.integer(start, end - 1);
  const changed = bytes.slice();
  changed[at] = (changed[at] ?? 0) ^ (1 << random.integer(0, 7));
  return changed;
}
