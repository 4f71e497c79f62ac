/** Random etcd requests on a small key space, so that they conflict. Many of them are invalid. */
import type { Random } from '../../../../test/support/random.ts';

export interface RandomCall {
  readonly method: string;
  readonly message: object;
}

const LEASES = 5;

export function randomCall(random: Random, now: number): RandomCall {
  switch (random.below(16)) {
    case 0:
      return { method: 'KV.Compact', message: { revision: now - 20 + random.below(24) } };
    case 12:
      return {
        method: 'Lease.LeaseGrant',
        message: { ID: 1 + random.below(LEASES), TTL: random.pick([100, 10 ** 10]) },
      };
    case 13:
      return { method: 'Lease.LeaseRevoke', message: { ID: random.below(LEASES) } };
    case 14:
      return { method: 'Lease.LeaseTimeToLive', message: { ID: random.below(LEASES), keys: random.once(2) } };
    case 15:
      return { method: 'Lease.LeaseLeases', message: {} };
    case 1:
    case 2:
      return { method: 'KV.DeleteRange', message: deleteRange(random) };
    case 3:
    case 4:
    case 5:
      return { method: 'KV.Put', message: put(random) };
    case 6:
    case 7:
    case 8:
      return { method: 'KV.Range', message: range(random, now) };
    default:
      return { method: 'KV.Txn', message: transaction(random, now, 0) };
  }
}

function range(random: Random, now: number): object {
  const bound = (): number => (random.once(4) ? near(random, now) : 0);
  return {
    ...keys(random),
    revision: random.once(2) ? 0 : near(random, now),
    limit: random.below(5) - 1,
    sortOrder: random.below(3),
    sortTarget: random.below(5),
    serializable: random.once(4),
    keysOnly: random.once(4),
    countOnly: random.once(6),
    minModRevision: bound(),
    maxModRevision: bound(),
    minCreateRevision: bound(),
    maxCreateRevision: bound(),
  };
}

function put(random: Random): object {
  const [ignoreValue, ignoreLease] = [random.once(8), random.once(8)];
  return {
    key: key(random),
    value: ignoreValue && !random.once(8) ? '' : value(random),
    // If both the key and the lease are missing, etcd may report either error.
    lease: random.once(3) && !ignoreValue ? random.below(LEASES) : 0,
    prevKv: random.once(2),
    ignoreValue,
    ignoreLease,
  };
}

function deleteRange(random: Random): object {
  return { ...keys(random), prevKv: random.once(2) };
}

function transaction(random: Random, now: number, depth: number): object {
  // At most one nested transaction, because etcd misses a later one that deletes what an earlier one put.
  const operations = (): readonly object[] =>
    random
      .list(3, () => operation(random, now, depth))
      .filter((each, index, all) => !('requestTxn' in each) || index === all.findIndex((one) => 'requestTxn' in one));
  return { compare: random.list(2, () => comparison(random, now)), success: operations(), failure: operations() };
}

function operation(random: Random, now: number, depth: number): object {
  switch (random.below(depth < 2 ? 8 : 6)) {
    case 0:
    case 1:
    case 2:
      return { requestPut: put(random) };
    case 3:
      // No unbounded range, because etcd misses that such a delete overlaps a put.
      return {
        requestDeleteRange: {
          key: key(random),
          rangeEnd: random.once(2) ? '' : Buffer.of(97 + random.below(3)),
          prevKv: random.once(2),
        },
      };
    case 4:
      return { requestRange: range(random, now) };
    case 5:
      return random.once(10) ? {} : { requestPut: put(random) };
    default:
      return { requestTxn: transaction(random, now, depth + 1) };
  }
}

function comparison(random: Random, now: number): object {
  const common = { ...keys(random), result: random.below(4) };
  const operand = near(random, now);
  return random.pick<object>([
    { ...common, target: 0, version: random.below(4) },
    { ...common, target: 1, createRevision: operand },
    { ...common, target: 2, modRevision: operand },
    { ...common, target: 3, value: value(random) },
    { ...common, target: 4, lease: random.below(2) },
    // A comparison without an operand.
    { ...common, target: random.below(5) },
  ]);
}

/** The key is occasionally empty, and the range may be inverted. */
function keys(random: Random): object {
  return random.once(3) ? { key: key(random) } : { key: key(random), rangeEnd: random.once(4) ? NO_END : key(random) };
}

const NO_END = Buffer.of(0);

/** Returns a key of one or two bytes, including the smallest and largest byte values. */
function key(random: Random): Buffer {
  const byte = (): number => random.pick([0, 97, 98, 255]);
  if (random.once(40)) {
    return Buffer.alloc(0);
  }
  return random.once(3) ? Buffer.of(byte(), byte()) : Buffer.of(byte());
}

function value(random: Random): Buffer {
  return Buffer.from(random.list(2, () => random.below(3)));
}

function near(random: Random, now: number): number {
  return Math.max(0, now + 1 - random.below(12));
}
