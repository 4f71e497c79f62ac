import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NodeProcess } from '../../../../test/support/node-process.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';

const IN_FLIGHT = 4;

test('a killed node retains every acknowledged transaction exactly once', async (t) => {
  const directory = temporaryDirectory();
  let newest = 0;
  for (let round = 1; round <= 3; round += 1) {
    const node = new NodeProcess(t, [new URL('../support/node-process.ts', import.meta.url), directory]);
    const balances: number[] = [];
    node.child.on('message', (balance) => balances.push(Number(balance)));
    while (balances.length < 50 * round) {
      await node.nextMessage();
    }
    await node.kill();
    const [first = 0] = balances;
    assert.ok(first > newest && first <= newest + 1 + IN_FLIGHT, `${first} follows ${newest}`);
    assert.deepEqual(
      balances,
      balances.map((_, index) => first + index),
    );
    newest = balances.at(-1) ?? 0;
  }
});
