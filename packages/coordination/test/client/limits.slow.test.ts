/** The limits that a node enforces, whatever its client sends. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { ConsensusError } from 'zlayer-consensus';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../../../test/support/real-time.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { SILENT } from '../../../consensus/test/support/cluster.ts';
import { FakeTime } from '../../../consensus/test/support/fake-time.ts';
import { prefixRange } from '../../src/client/items.ts';
import { KeysClient } from '../../src/client/keys-client.ts';
import { applyRequests } from '../../src/core/apply-request.ts';
import type { Operation, Request, TransactionRequest } from '../../src/core/requests.ts';
import { ResultBudget } from '../../src/core/result-budget.ts';
import { StateReader } from '../../src/core/state.ts';
import { startCoordination } from '../../src/start-coordination.ts';
import { MemoryTables } from '../../src/state-machine/memory-tables.ts';
import { StepwiseReader } from '../../src/state-machine/stepwise-reader.ts';

const ALL = { type: 'range', ...prefixRange('k/') } as const;

async function start(t: TestContext) {
  const [address = ''] = await freeAddresses(1);
  const settings = { id: 1, address, peers: [address], logger: SILENT, config: REAL_TIME_CONFIG };
  const local = await startCoordination({ ...settings, directory: temporaryDirectory() });
  const remote = new KeysClient({ endpoints: [address], timeoutMs: 60_000 });
  t.after(() => remote.close().then(() => local.shutdown()));
  await remote.put('k/large', new Uint8Array(500_000));
  return { local, remote };
}

function txn(success: readonly Operation[]): TransactionRequest {
  return { type: 'transaction', compare: [], success, failure: [] };
}

function put(key: string, value = new Uint8Array(1)) {
  return { type: 'put', key: Buffer.from(key), value } as const;
}

test('a node refuses oversized and internal requests of a client before it proposes them', async (t) => {
  const { local, remote } = await start(t);
  const shared = new Uint8Array(500_000);
  const doubled = Array.from({ length: 50 }).reduce<Operation>((inner) => txn([inner, inner]), ALL);
  const refused: readonly (readonly [Request, string])[] = [
    [txn(Array(129).fill(ALL)), 'TOO_MANY_OPERATIONS'],
    [{ type: 'renew', leases: Array(65_536).fill(1n) }, 'TOO_MANY_OPERATIONS'],
    [{ type: 'batch', requests: Array(129).fill(put('a')) }, 'TOO_MANY_OPERATIONS'],
    [{ type: 'batch', requests: [txn([])] }, 'MALFORMED'],
    [{ type: 'batch', requests: [{ type: 'sweep' }] }, 'MALFORMED'],
    [{ type: 'checkpoint', term: 1, leases: [] }, 'MALFORMED'],
    [{ type: 'import', revision: 2, keys: [] }, 'MALFORMED'],
    [{ type: 'setting', name: 'auth', version: 0, value: null }, 'MALFORMED'],
    [{ type: 'revoke', lease: 1n, keysPerStep: 1001 }, 'MALFORMED'],
    [put('x'.repeat(2000)), 'KEY_TOO_LONG'],
  ];
  const { lastLogIndex } = local.node.metrics();
  for (const [request, code] of refused) {
    const isRefusal = (error: unknown): boolean =>
      ConsensusError.is(error) && error.code === 'INVALID_REQUEST' && error.thrown.fields['code'] === code;
    await assert.rejects(remote.client.propose(request), isRefusal);
    await assert.rejects(remote.client.query(request), isRefusal);
  }
  for (const request of [doubled, txn(Array(100).fill(put('a', shared)))]) {
    await assert.rejects(remote.client.propose(request), { code: 'SERIALIZATION' });
    await assert.rejects(remote.client.query(request), { code: 'SERIALIZATION' });
  }
  assert.equal(local.node.metrics().lastLogIndex, lastLogIndex);
});

test('a node checks the fields of a call before it converts them', async (t) => {
  const { remote } = await start(t);
  const sized = { length: 5 };
  for (const [call, message] of [
    [{ type: 'when-first', prefix: 'k/', key: sized }, /must be strings/],
    [{ type: 'when-first', prefix: sized, key: 'k/a' }, /must be strings/],
    [{ type: 'other', prefix: 'k/', key: sized }, /is unknown/],
    [{ type: 'lease-left', lease: sized }, /'lease' must be/],
    [{ type: 'watch', request: { key: sized, fromRevision: 1 } }, /'key' must be/],
    [{ type: 'watch', request: { ...ALL, fromRevision: 1 }, skippedEvents: -1 }, /'skippedEvents' must be/],
  ] as const) {
    await assert.rejects(remote.client.call(call), { code: 'INVALID_REQUEST', message });
  }
});

test('a client may write one shared value to many keys at once', async (t) => {
  const { remote } = await start(t);
  const shared = new Uint8Array(4000);
  const revisions = await Promise.all(Array.from({ length: 600 }, (_, key) => remote.put(`k/${key}`, shared)));
  assert.equal(new Set(revisions).size, 600);
});

test('a transaction whose results are too large is applied, and its caller is told so', async (t) => {
  const { local, remote } = await start(t);
  for (const [name, keys] of Object.entries({ local, remote })) {
    const writing = keys.txn(txn([put(`${name}/1`), ...Array(100).fill(ALL), put(`${name}/2`)]));
    await assert.rejects(writing, { code: 'INDETERMINATE', isApplied: true, message: /read fewer keys/ });
    assert.equal((await keys.list(`${name}/`)).length, 2);
    const { responses } = await keys.txn(txn(Array(10).fill(ALL)));
    assert.deepEqual(
      responses.map((each) => each.type === 'range' && each.keyValues[0]?.value.length),
      Array(10).fill(500_000),
    );
  }
  await assert.rejects(remote.client.query(txn(Array(100).fill(ALL))), {
    code: 'PAYLOAD_TOO_LARGE',
    message: /limit of a transaction/,
  });
});

test('a node refuses a transaction that would delete too many keys in one step', async (t) => {
  const { local, remote } = await start(t);
  await Promise.all(Array.from({ length: 2400 }, (_, key) => remote.put(`k/${key}`.padEnd(1900), '')));
  const remove = { ...ALL, type: 'delete' } as const;
  // Each range of both branches counts, so fewer keys are enough to reach the limit.
  for (const keys of [local, remote]) {
    await assert.rejects(keys.txn({ ...txn([txn(Array(4).fill(remove))]), failure: Array(4).fill(remove) }), {
      code: 'TOO_MANY_OPERATIONS',
      message: /too many keys/,
    });
  }
  assert.partialDeepStrictEqual((await remote.txn(txn([remove]))).responses, [{ deleted: 2401 }]);
});

test('every kind of result counts toward the budget, which changes no write', () => {
  const puts = Array.from({ length: 100 }, (_, key) => put(`k/${key}`, new Uint8Array(1000)));
  const kinds: readonly (readonly Operation[])[] = [
    [ALL],
    [{ ...ALL, isKeysOnly: true }],
    [{ ...ALL, sortBy: 'value' }],
    puts.map(({ key }) => ({ type: 'range', key })),
    puts.map((each) => ({ ...each, withPrevious: true })),
    [{ ...ALL, type: 'delete', withPrevious: true }],
  ];
  for (const requests of kinds.flatMap((operations) => [operations, [txn(operations)]])) {
    const [bounded, unbounded, budget] = [new MemoryTables(), new MemoryTables(), new ResultBudget(5000)];
    const all = [...puts, ...requests, put('last')];
    const responses = applyRequests(bounded, all, undefined, { results: budget });
    applyRequests(unbounded, all);
    const text = JSON.stringify(responses, (name, value) => (name === 'lease' ? 0 : value));
    assert.ok(budget.isExceeded && text.split('createRevision').length <= 10);
    assert.deepEqual([...bounded.chunks()], [...unbounded.chunks()]);
  }
});

/** Returns a store with `count` keys, and its reader. */
function storeOf(count: number, valueBytes: number, onStep?: () => void) {
  const tables = new MemoryTables();
  applyRequests(
    tables,
    Array.from({ length: count }, (_, key) => put(`k/${key}`, new Uint8Array(valueBytes))),
  );
  const readState = <T>(read: (state: StateReader) => T): T => {
    onStep?.();
    return read(new StateReader(tables));
  };
  return { tables, reader: new StepwiseReader({ timers: new FakeTime({ immediates: 'real' }), readState }) };
}

test('a prepared delete returns all previous values, even if they exceed the budget', async () => {
  const remove = { ...ALL, type: 'delete', withPrevious: true } as const;
  for (const request of [remove, txn([put('a'), remove, ALL])]) {
    const { tables, reader } = storeOf(10, 1000);
    const budget = new ResultBudget(5000);
    const [response] = applyRequests(tables, [await reader.prepare(request)], undefined, { results: budget });
    assert.equal(budget.isExceeded, false);
    assert.ok(response?.type === 'delete' || response?.type === 'transaction');
    assert.deepEqual([await reader.complete(request, response)], applyRequests(storeOf(10, 1000).tables, [request]));
  }
});

test('concurrent large reads finish one after another, so that their results do not add up', async () => {
  let stepCount = 0;
  const { reader } = storeOf(100, 200_000, () => {
    stepCount += 1;
  });
  const reads = Array.from({ length: 20 }, () => reader.range(ALL).then(() => stepCount));
  const firstEnd = Math.min(...(await Promise.all(reads)));
  assert.ok(firstEnd < stepCount / 3, `the first read ended at step ${firstEnd} of ${stepCount}`);
});
