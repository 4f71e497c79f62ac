/** Mutations that produce plausible data: boundary values, and ranges that are removed, duplicated or spliced in. */
import { COUNTER_MAX } from '../../packages/consensus/src/core/ids.ts';
import type { SeededRandom } from '../../packages/testing/src/seeded-random.ts';

/** Returns the mutated bytes. `donor` is a valid sample of the same format. */
type Mutation = (bytes: Uint8Array, random: SeededRandom, donor: Uint8Array) => Uint8Array;

/** Boundary values, at which arithmetic and allocation tend to go wrong. */
const COUNTERS: readonly bigint[] = [
  0n,
  1n,
  2n ** 31n,
  2n ** 32n - 1n,
  2n ** 32n,
  BigInt(COUNTER_MAX) - 1n,
  BigInt(COUNTER_MAX),
  BigInt(COUNTER_MAX) + 1n,
  2n ** 53n - 1n,
  2n ** 53n,
  2n ** 64n - 1n,
];
const LENGTHS = [0, 1, 2, 0xff, 0xffff, 0x0100_0000, 0x7fff_ffff, 0x8000_0000, 0xffff_ffff];

/** A removed, duplicated or spliced range spans a few fields. */
const RANGE_BYTES_MAX = 64;

const MUTATIONS: readonly Mutation[] = [
  (bytes, random) => {
    const at = random.below(bytes.byteLength);
    bytes[at] = (bytes[at] ?? 0) ^ (1 << random.below(8));
    return bytes;
  },
  (bytes, random) => {
    bytes[random.below(bytes.byteLength)] = random.below(256);
    return bytes;
  },
  (bytes, random) => {
    if (bytes.byteLength >= 4) {
      viewOf(bytes).setUint32(random.below(bytes.byteLength - 3), random.pick(LENGTHS), random.chance(0.8));
    }
    return bytes;
  },
  (bytes, random) => {
    if (bytes.byteLength >= 8) {
      viewOf(bytes).setBigUint64(random.below(bytes.byteLength - 7), random.pick(COUNTERS), true);
    }
    return bytes;
  },
  (bytes, random) => bytes.slice(0, random.below(bytes.byteLength + 1)),
  (bytes, random) => {
    const [start, end] = randomRange(bytes, random);
    return joined([bytes.subarray(0, start), bytes.subarray(end)]);
  },
  (bytes, random) => {
    const [start, end] = randomRange(bytes, random);
    return joined([bytes.subarray(0, end), bytes.subarray(start)]);
  },
  (bytes, random, donor) => {
    const [start, end] = randomRange(donor, random);
    const at = random.below(bytes.byteLength + 1);
    return joined([bytes.subarray(0, at), donor.subarray(start, end), bytes.subarray(at)]);
  },
  (bytes, random, donor) => {
    const [start, end] = randomRange(donor, random);
    bytes.set(donor.subarray(start, Math.min(end, bytes.byteLength)), Math.min(start, bytes.byteLength));
    return bytes;
  },
];

/** Returns a copy with one to four mutations. */
export function mutateBytes(bytes: Uint8Array, random: SeededRandom, donor: Uint8Array): Uint8Array {
  let mutated: Uint8Array = Uint8Array.from(bytes);
  for (let left = random.pick([1, 1, 1, 2, 2, 4]); left > 0 && mutated.byteLength > 0; left -= 1) {
    mutated = random.pick(MUTATIONS)(mutated, random, donor);
  }
  return mutated;
}

function randomRange({ byteLength }: Uint8Array, random: SeededRandom): readonly [start: number, end: number] {
  const start = random.below(byteLength + 1);
  return [start, Math.min(byteLength, start + random.integer(1, RANGE_BYTES_MAX))];
}

function joined(chunks: readonly Uint8Array[]): Uint8Array {
  return new Uint8Array(Buffer.concat(chunks));
}

function viewOf({ buffer, byteOffset, byteLength }: Uint8Array): DataView {
  return new DataView(buffer, byteOffset, byteLength);
}
