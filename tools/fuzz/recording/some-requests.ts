/** An application whose requests and answers hold all that plain data may. */
import { msgpackCodec } from '../../../packages/consensus/src/codec/msgpack-codec.ts';
import type { Codec } from '../../../packages/consensus/src/ports/codec.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';

export interface SomeRequest {
  readonly key: string;
  readonly value: unknown;
}

export function someRequest(random: SeededRandom): SomeRequest {
  return { key: `k${random.below(20)}`, value: random.chance(0.05) ? 'fails' : someValue(random, 3) };
}

/** Stores the value and returns the previous one. */
export function applySome(state: Map<string, unknown>, { key, value }: SomeRequest): unknown {
  if (value === 'fails') {
    throw new RangeError('requested failure');
  }
  const before = state.get(key);
  state.set(key, value);
  return before;
}

export const SOME_CODEC: Codec<SomeRequest, unknown> = msgpackCodec();

const LEAVES: readonly ((random: SeededRandom) => unknown)[] = [
  () => null,
  () => undefined,
  (random) => random.chance(0.5),
  (random) => random.below(2 ** 31) - 2 ** 30,
  (random) => random.next() * 1e9,
  (random) => BigInt(random.below(2 ** 31)) ** 3n,
  (random) => 'text with ü and 𝄞 '.repeat(random.below(5)),
  (random) => new Date(random.below(2 ** 31)),
  (random) => new Uint8Array(random.below(100)).fill(random.below(256)),
  (random) => new Float64Array([random.next(), Number.NaN]),
  () => '\ud834',
];

function someValue(random: SeededRandom, depth: number): unknown {
  if (depth === 0 || random.chance(0.4)) {
    return random.pick(LEAVES)(random);
  }
  const items = Array.from({ length: random.below(6) }, () => someValue(random, depth - 1));
  switch (random.below(5)) {
    case 0:
      return Object.fromEntries(items.map((item, position) => [`field${position}`, item]));
    case 1:
      return new Map(items.map((item, position) => [position, item]));
    case 2:
      return new Set(items);
    case 3: {
      // A repeated reference and a sparse array.
      const shared = { items };
      const sparse: unknown[] = [shared, shared];
      sparse[random.integer(3, 50)] = 'end';
      return sparse;
    }
    default:
      return items;
  }
}
