import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { NodeProcess } from '../../../../test/support/node-process.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import type { LockMessage } from '../support/lock-process.ts';

const KILLS = 4;
/** The number of acquisitions before the holder is killed. */
const HOLDS_PER_KILL = 20;

test('keeps mutual exclusion and increasing tokens while holders are killed', async (t) => {
  const directory = temporaryDirectory();
  const addresses = await freeAddresses(3);
  const messages: LockMessage[] = [];
  const processes = new Map<string, NodeProcess>();
  let holds = 0;
  let onLast: (address: string) => void = () => undefined;
  const start = (address: string): void => {
    const path = fileURLToPath(new URL('../support/lock-process.ts', import.meta.url));
    const holder = new NodeProcess(t, [path, join(directory, `${addresses.indexOf(address)}`), address, ...addresses]);
    holder.child.on('message', (message: LockMessage) => {
      messages.push(message);
      if (message.type === 'held') {
        holds += 1;
      }
      if (message.type === 'held' && holds % HOLDS_PER_KILL === 0) {
        onLast(address);
      }
    });
    processes.set(address, holder);
  };
  const kill = async (address: string): Promise<void> => {
    await processes.get(address)?.kill();
  };
  t.after(() => Promise.all(addresses.map(kill)));
  for (const address of addresses) {
    start(address);
  }
  for (let kills = 0; kills < KILLS; kills += 1) {
    const holder = await new Promise<string>((resolve) => {
      onLast = resolve;
    });
    await kill(holder);
    start(holder);
  }
  const inTime = messages.toSorted((left, right) => (BigInt(left.atNs) < BigInt(right.atNs) ? -1 : 1));
  let last = 0;
  for (const { type, token } of inTime) {
    if (type === 'held') {
      assert.ok(token > last, `${token} came after ${last}`);
    }
    // No other process held the lock in between.
    else {
      assert.equal(token, last);
    }
    last = token;
  }
});
