import assert from 'node:assert/strict';
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { freeAddresses } from '../../../tools/shared/free-addresses.ts';

const PROGRAM = fileURLToPath(new URL('./support/holder-process.ts', import.meta.url));

test('releases its lock and exits on SIGTERM', async (t) => {
  const addresses = await freeAddresses(3);
  const children = [1, 2, 3].map((id) => fork(PROGRAM, [`${id}`, ...addresses], { silent: true }));
  t.after(() => {
    for (const child of children) {
      child.kill('SIGKILL');
    }
  });
  const whenHeld = (among: readonly ChildProcess[]): Promise<ChildProcess> =>
    Promise.race(among.map((child) => once(child, 'message').then(() => child)));
  const first = await whenHeld(children);
  const next = whenHeld(children.filter((child) => child !== first));
  const ended = once(first, 'exit');
  first.kill('SIGTERM');
  assert.notEqual(await next, first);
  assert.deepEqual(await ended, [null, 'SIGTERM']);
});
