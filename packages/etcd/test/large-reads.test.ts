import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Operation, RangeRequest, TransactionRequest } from 'zlayer-coordination';
import { prefixRange } from '../../coordination/src/client/items.ts';
import { backends, Machine } from '../../coordination/test/support/machines.ts';
import type { Call } from '../src/grpc/grpc-call.ts';
import type { Member } from '../src/member/member.ts';
import { kvService } from '../src/services/kv-service.ts';

const KEYS = 1100;
const range = (prefix: string): RangeRequest => ({ type: 'range', ...prefixRange(prefix) });
const txn = (...success: readonly Operation[]): TransactionRequest => ({
  type: 'transaction',
  compare: [],
  success,
  failure: [],
});
const put = (key: string, value = new Uint8Array(1)) => ({ type: 'put', key: Buffer.from(key), value }) as const;

/** The prefixes `a`, `b` and `c` have `KEYS` keys each, which is more than one step. Those of `b` have this size. */
async function filled(valueBytes: number): Promise<Machine> {
  const machine = await Machine.open(backends.memory());
  for (const prefix of 'abc') {
    const value = new Uint8Array(prefix === 'b' ? valueBytes : 1);
    await machine.apply({
      type: 'batch',
      requests: Array.from({ length: KEYS }, (_, key) => put(prefix + key, value)),
    });
  }
  return machine;
}

test('after a range of more than 32 MiB, a transaction', async (t) => {
  const machine = await filled(31_000);
  const { stepwise, revisions } = machine.state;
  const counts = ({ responses }: Awaited<ReturnType<typeof stepwise.readTransaction>>): unknown[] =>
    responses.map((each) => (each.type === 'range' ? each.keyValues.length : each.type));

  await t.test('reads adjacent ranges, and a small one that overlaps', async () => {
    const response = await stepwise.readTransaction(txn(range('b'), range('c'), range('a'), range('b1099')));
    assert.deepEqual(counts(response), [KEYS, KEYS, KEYS, 1]);
  });

  await t.test('reads disjoint ranges after a write', async () => {
    const request = txn(put('x'), range('b'), range('a'));
    const [response] = await machine.apply(await stepwise.prepare(request));
    assert.ok(response?.type === 'transaction');
    assert.deepEqual(counts(await stepwise.complete(request, response)), ['put', KEYS, KEYS]);
  });

  for (const [how, repeated] of Object.entries({
    'in nested transactions': txn(txn(range('b'))),
    'at another revision': { ...range('b'), revision: revisions.newest - 1 },
    'within a range without an end': { ...range('a5'), end: Buffer.of(0) },
  })) {
    await t.test(`cannot keep reading it ${how}`, async () => {
      const request = txn(range('b'), repeated, range('0'), repeated);
      await assert.rejects(stepwise.readTransaction(request), { code: 'PAYLOAD_TOO_LARGE' });
    });
  }
});

describe('a cancelled call stops reading', () => {
  const revisions = {
    revision: 0n,
    minModRevision: 0n,
    maxModRevision: 0n,
    minCreateRevision: 0n,
    maxCreateRevision: 0n,
  };
  const all = {
    ...revisions,
    key: Buffer.from('a'),
    rangeEnd: Buffer.from('z'),
    limit: 0n,
    sortOrder: 0,
    sortTarget: 0,
  };
  for (const [method, message] of Object.entries({
    Range: all,
    Txn: { compare: [], success: [{ request: 'requestRange', requestRange: all }], failure: [] },
  })) {
    test(method, async () => {
      const { state } = await filled(1);
      const { promise, resolve, reject } = Promise.withResolvers<unknown>();
      // Safe: a read uses no other parts of the member and the call.
      const member = { state, read: async () => null, header: () => ({}) } as unknown as Member;
      const listener = kvService(member, 128)[method]?.({ send: resolve, fail: reject } as unknown as Call);
      listener?.onMessage(message);
      listener?.onCancel();
      await assert.rejects(promise, { name: 'AbortError' });
    });
  }
});
