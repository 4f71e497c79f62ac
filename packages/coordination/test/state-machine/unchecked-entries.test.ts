/** Entries that the leader now refuses, but that a log of release 0.6.0 may contain. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FailedRequest } from '../../../consensus/src/base/ports/apply-function.ts';
import { bytes, put, shown } from '../support/bytes.ts';
import { backends, Machine } from '../support/machines.ts';

test('a batch with a hole in its leases fails in a replay, as it did on a running node', async (t) => {
  const machine = await Machine.open(backends.disk());
  t.after(() => machine.end());
  const [result] = await machine.apply({
    type: 'batch',
    requests: [put('a', '1'), { type: 'renew', leases: new Array(1) }],
  });
  assert.ok(result instanceof FailedRequest);
  assert.deepEqual(shown(machine.state.range({ type: 'range', key: bytes('a') })), []);
  assert.equal(machine.state.newestRevision, 1);
});

for (const [name, backend] of Object.entries(backends)) {
  test(`steps that cause CORRUPTION are reported with their entry and --skip-entry (${name})`, async (t) => {
    const machine = await Machine.open(backend());
    t.after(() => machine.end());
    const steps = [
      { type: 'delete', key: bytes('a') },
      { type: 'put', key: bytes('a'), value: null },
    ];
    const operation = { ...put('b', '1'), steps };
    await assert.rejects(
      machine.apply(put('a', '1'), { type: 'transaction', compare: [], success: [operation], failure: [] }),
      {
        code: 'CORRUPTION',
        message: /^(?!.*empty)the state machine failed at entry 1:2: the key-value store.* --skip-entry 2`/,
      },
    );
  });
}
