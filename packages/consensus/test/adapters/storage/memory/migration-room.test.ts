// biome-ignore-all lint/suspicious/noAssignInExpressions: each migration fits on a line
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MemStateMachine } from '../../../../src/adapters/storage/memory/mem-state-machine.ts';

test('a migration is refused if the copies that it needs do not fit into the heap', async (t) => {
  const machine = new MemStateMachine({
    initialState: () => ({ text: 'x'.repeat(400_000), refunds: 1 }),
    apply: () => null,
    versions: { min: 1, max: 3 },
    migrations: { 2: (state) => void (state.refunds = 2), 3: (state) => void (state.refunds = 3) },
  });
  await machine.open();
  const trial = (version: number) =>
    machine.tryMigration(1, { logId: { term: 1, index: 1 }, timeMs: 0, version, nonce: 0 });
  assert.equal(await trial(3), null);
  t.mock.property(process, 'execArgv', ['--max-old-space-size=4']);
  assert.equal(await trial(2), null);
  assert.match(String((await trial(3))?.thrown.message), /would exhaust the heap: restart the nodes/);
  assert.equal(machine.state.refunds, 1);
});

test('a migration is refused if its result cannot be copied, and passes just below that size', async (t) => {
  const trial = async (length: number) => {
    const machine = new MemStateMachine({
      initialState: () => ({ text: '' }),
      apply: () => null,
      versions: { min: 1, max: 2 },
      migrations: { 2: (state) => void (state.text = 'x'.repeat(length)) },
    });
    await machine.open();
    return await machine.tryMigration(1, { logId: { term: 1, index: 1 }, timeMs: 0, version: 2, nonce: 0 });
  };
  t.mock.property(process, 'execArgv', ['--max-old-space-size=4']);
  assert.equal(await trial(470_000), null);
  assert.match(String((await trial(473_000))?.thrown.message), /copies its result, which takes more than 471859 bytes/);
});
