/** Generates seeded random values of every kind that the default codec accepts. */
import type { SeededRandom } from '../../../testing/src/seeded-random.ts';

const TEXTS = [
  '',
  'a',
  'name',
  'zwölf',
  '漢字',
  '😀 smile',
  '\ufeffname;amount',
  '\ud800',
  'half \udc00 a pair',
  '\0',
  '0',
  '17',
];
const NAMES = [...TEXTS, 'constructor', 'toString', 'toJSON', 'length', 'then', 'size'];
const NUMBERS = [
  0,
  -0,
  1,
  -1,
  127,
  128,
  -32,
  -33,
  2 ** 31 - 1,
  2 ** 31,
  -(2 ** 31),
  2 ** 32,
  0.1,
  5e-324,
  Number.NEGATIVE_INFINITY,
  Number.NaN,
];
const BIGINTS = [0n, -1n, 127n, 128n, -128n, -129n, 255n, 256n, 2n ** 63n, -(2n ** 64n), 2n ** 521n - 1n];

/** `shared` holds earlier values, which are reused to create shared references. */
export function randomValue(random: SeededRandom, depth = 3, shared: object[] = []): unknown {
  const kind = random.weighted({ leaf: 6, binary: 1, again: 1, container: depth > 0 ? 6 : 0 });
  if (kind === 'leaf') {
    return randomLeaf(random);
  }
  if (kind === 'again' && shared.length > 0) {
    return random.pick(shared);
  }
  const made = kind === 'container' ? randomContainer(random, depth, shared) : randomBinary(random);
  shared.push(made);
  return made;
}

export function randomName(random: SeededRandom): string {
  return random.chance(0.5) ? random.pick(NAMES) : `field ${random.integer(1, 9)}`;
}

function randomText(random: SeededRandom): string {
  return random.pick(TEXTS).repeat(random.pick([1, 1, 1, 3, 40, 3000]));
}

function randomLeaf(random: SeededRandom): unknown {
  return random.pick([
    randomText,
    () => random.pick(NUMBERS),
    () => random.next() * 10 ** random.integer(-20, 20),
    () => random.integer(-1e6, 1e6),
    () => random.pick(BIGINTS),
    () => random.pick([true, false, null]),
    () => undefined,
  ])(random);
}

function randomBinary(random: SeededRandom): object {
  const bytes = Uint8Array.from({ length: 8 * random.pick([0, 1, 2, 200]) }, () => random.integer(0, 255));
  const { buffer } = bytes;
  return random.pick([
    () => new Date(random.pick([0, -1, 1_700_000_000_000, Number.NaN])),
    () => bytes,
    () => bytes.subarray(bytes.length / 2),
    () => Buffer.from(buffer),
    () => Buffer.from('text in a pool'),
    () => buffer,
    () => new DataView(buffer),
    () => new Uint8ClampedArray(buffer),
    () => new Int16Array(buffer),
    () => new Uint32Array(buffer),
    () => new Float64Array(buffer),
    () => new BigInt64Array(buffer),
  ])();
}

function randomContainer(random: SeededRandom, depth: number, shared: object[]): object {
  const count = random.pick([0, 1, 2, 3, 5, 20, 70]) >> (3 - depth);
  const value = () => randomValue(random, depth - 1, shared);
  const each = <T>(make: (at: number) => T): T[] => Array.from({ length: count }, (_, at) => make(at));
  return random.pick([
    () => each(value),
    () => Object.fromEntries(each(() => [randomName(random), value()])),
    () => each((id) => ({ id, name: randomText(random), value: value() })),
    () => new Map(each(() => [value(), value()])),
    () => new Set(each(value)),
    () => Object.assign(Object.create(null), Object.fromEntries(each(() => [randomName(random), value()]))),
    () => {
      const seats: unknown[] = [];
      for (const item of each(value)) {
        seats[random.integer(0, 2 * count)] = item;
      }
      seats.length += random.integer(0, 2);
      return seats;
    },
    () => {
      const circular: unknown[] = each(value);
      circular.push({ parent: circular });
      return circular;
    },
  ])();
}
