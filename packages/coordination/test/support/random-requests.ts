/** Random requests on a small key space, so that they conflict. Some of them are invalid. */

import type { Random } from '../../../../test/support/random.ts';
import type { Comparison, KeyRange, Operation, RangeRequest, SingleRequest } from '../../src/core/requests.ts';

/** The current revision. Most requests refer to revisions near it. */
type Now = number;

export function randomRequest(random: Random, now: Now): SingleRequest {
  const lease = BigInt(random.below(5)) - 1n;
  switch (random.below(20)) {
    case 0:
      return {
        type: 'compact',
        revision: random.once(4) ? near(random, now) : Math.max(0, now - 20 - random.below(20)),
      };
    case 1:
    case 2:
      return {
        type: 'grant',
        lease,
        ttlMs: random.below(3) * 1000,
        ...(random.once(2) && { put: { key: randomKey(random), value: Uint8Array.of(random.below(3)) } }),
      };
    case 3:
      // Small period numbers match only early in a run, so both outcomes occur.
      return { type: 'revoke', lease, ...(random.once(2) && { period: random.below(10) }) };
    case 4:
      return { type: 'renew', leases: random.list(3, () => BigInt(random.below(5)) - 1n) };
    default:
      return randomOperation(random, now);
  }
}

export function randomRange(random: Random, now: Now): RangeRequest {
  const bound = (): number => (random.once(4) ? near(random, now) : 0);
  return {
    type: 'range',
    ...randomKeys(random),
    revision: random.once(2) ? 0 : near(random, now),
    limit: random.below(4),
    sortBy: random.pick(['key', 'key', 'version', 'createRevision', 'modRevision', 'value']),
    isDescending: random.once(3),
    isKeysOnly: random.once(4),
    withCount: random.once(2),
    isCountOnly: random.once(6),
    minModRevision: bound(),
    maxModRevision: bound(),
    minCreateRevision: bound(),
    maxCreateRevision: bound(),
  };
}

function randomOperation(random: Random, now: Now, depth = 0): Operation {
  switch (random.below(depth < 2 ? 8 : 6)) {
    case 0:
    case 1:
    case 2:
      return {
        type: 'put',
        key: randomKey(random),
        value: random.once(6) ? null : Uint8Array.from(random.list(2, () => random.below(3))),
        lease: random.once(6) ? null : BigInt(random.once(3) ? random.below(4) : 0),
        withPrevious: random.once(2),
      };
    case 3:
    case 4:
      return { type: 'delete', ...randomKeys(random), withPrevious: random.once(2) };
    case 5:
      return randomRange(random, now);
    default: {
      const operations = (): readonly Operation[] => random.list(3, () => randomOperation(random, now, depth + 1));
      const compare = random.list(2, () => randomComparison(random, now));
      return { type: 'transaction', compare, success: operations(), failure: operations() };
    }
  }
}

function randomComparison(random: Random, now: Now): Comparison {
  const common = { ...randomKeys(random), is: random.pick(['=', '!=', '<', '>'] as const) };
  switch (random.below(5)) {
    case 0:
      return { ...common, field: 'value', operand: Uint8Array.of(random.below(3)) };
    case 1:
      return { ...common, field: 'lease', operand: BigInt(random.below(4)) };
    case 2:
      return { ...common, field: 'version', operand: random.below(4) };
    default:
      return { ...common, field: random.pick(['createRevision', 'modRevision']), operand: near(random, now) };
  }
}

/** Returns a key of one or two bytes, including the smallest and largest byte values. */
function randomKey(random: Random): Uint8Array {
  const byte = (): number => random.pick([0, 97, 98, 255]);
  return random.once(3) ? Uint8Array.of(byte(), byte()) : Uint8Array.of(byte());
}

export function randomKeys(random: Random): KeyRange {
  const [key, end] = [randomKey(random), randomKey(random)].sort(Buffer.compare);
  if (key === undefined || end === undefined || random.once(3)) {
    return { key: randomKey(random) };
  }
  return { key, end };
}

function near(random: Random, now: Now): number {
  return Math.max(0, now + 1 - random.below(12));
}
