import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';

const IN_FLIGHT = 4;

test('a killed node retains every acknowledged transaction exactly once', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'zlayer-sqlite-'));
  t.after(() => rmSync(directory, { recursive: true }));
  let newest = 0;
  for (let round = 1; round <= 3; round += 1) {
    const node = fork(new URL('../support/node-process.ts', import.meta.url), [directory]);
    const balances: number[] = [];
    node.on('message', (balance) => balances.push(Number(balance)));
    const end = once(node, 'exit');
    while (balances.length < 50 * round) {
      await Promise.race([once(node, 'message'), end]);
      assert.equal(node.exitCode, null, 'the node exited unexpectedly: see its output above');
    }
    node.kill('SIGKILL');
    await end;
    const [first = 0] = balances;
    assert.ok(first > newest && first <= newest + 1 + IN_FLIGHT, `${first} follows ${newest}`);
    assert.deepEqual(
      balances,
      balances.map((_, index) => first + index),
    );
    newest = balances.at(-1) ?? 0;
  }
});
