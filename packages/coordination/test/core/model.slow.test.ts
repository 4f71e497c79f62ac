import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { Random } from '../../../../test/support/random.ts';
import type { SingleResponse } from '../../src/core/requests.ts';
import { MemoryTables } from '../../src/state-machine/memory-tables.ts';
import { applyRequest } from '../support/apply-request.ts';
import { randomRange, randomRequest } from '../support/random-requests.ts';
import { ReferenceStore } from '../support/reference-store.ts';

const withoutMessage = (response: SingleResponse): SingleResponse =>
  response.type === 'rejected' ? { ...response, message: '' } : response;

describe('the state under random requests', () => {
  for (const seed of [1, 2, 3, 4, 5, 6]) {
    test(`responds like the reference model, seed ${seed}`, () => {
      const random = new Random(seed);
      const tables = new MemoryTables();
      const slow = new ReferenceStore();
      const seen = new Map<string, number>();
      for (let step = 0; step < 1500; step += 1) {
        const requests = [randomRequest(random, slow.revision), randomRange(random, slow.revision)];
        for (const request of requests) {
          const response = withoutMessage(applyRequest(tables, request));
          assert.deepEqual(response, slow.apply(request), `step ${step}: ${JSON.stringify(request, bigints)}`);
          const kind = response.type === 'rejected' ? response.code : response.type;
          seen.set(kind, (seen.get(kind) ?? 0) + 1);
        }
      }
      for (const kind of ['range', 'put', 'delete', 'transaction', 'renew', 'done', ...REJECTIONS]) {
        assert.ok(seen.has(kind), kind);
      }
    });
  }
});

const REJECTIONS = [
  'FUTURE_REVISION',
  'COMPACTED',
  'KEY_NOT_FOUND',
  'DUPLICATE_KEY',
  'LEASE_NOT_FOUND',
  'LEASE_EXISTS',
  'LEASE_RENEWED',
  'MALFORMED',
];

const bigints = (_key: string, value: unknown): unknown => (typeof value === 'bigint' ? `${value}n` : value);
