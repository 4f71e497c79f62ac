import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LeaseRows } from '../src/snapshot/lease-rows.ts';
import { decodeMessage } from '../src/wire/schema.ts';

test('exports the leases in unsigned order, with 1 s for those of keys that the scan has missed', async () => {
  const scanned = [2n, 4n, -3n].map((lease) => ({ lease, ttlMs: 60_000, period: 0 }));
  const rows = await LeaseRows.scan({ leases: () => scanned });
  for (const lease of [-1n, 4n, 0n, 3n, -3n, -5n, 1n, 3n, 2n]) {
    rows.require(lease);
  }
  const { rowCount, key, value } = await rows.bucket();
  const exported = Array.from({ length: rowCount }, (_, index) => {
    const { ID, TTL } = decodeMessage('StoredLease', Buffer.from(value(index))) as Record<string, bigint>;
    assert.equal(Buffer.from(key(index)).readBigInt64BE(), ID);
    return `${ID}: ${TTL}`;
  });
  assert.deepEqual(exported, ['1: 1', '2: 60', '3: 1', '4: 60', '-5: 1', '-3: 60', '-1: 1']);
});
