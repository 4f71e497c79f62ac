import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { CorruptionError, MembershipError, StorageError } from '../../src/base/errors.ts';
import { runCli } from '../../src/cli/run-cli.ts';
import { setAddress } from '../../src/offline/set-address.ts';
import { openDurableStorage } from '../../src/storage/data-directory.ts';
import { fakeTerminal } from '../cli/fake-terminal.ts';
import { addressOf, contentOf, Ground, write } from './durable-cluster.ts';

const newAddress = (id: number): string => `moved-${id}:1`;

describe('setAddress', () => {
  test('brings members together that all moved, and leaves the log as it is', async (t) => {
    const ground = await Ground.prepare(t);
    const running = await ground.three();
    await write(running[0].node, 3);
    for (const member of running) {
      await ground.stop(member);
    }
    const before = await contentOf(ground.directory(2));
    const report = await setAddress({ directory: ground.directory(2), member: 1, address: newAddress(1) });
    assert.deepEqual(report, {
      directory: ground.directory(2),
      member: 1,
      address: newAddress(1),
      loggedAddress: addressOf(1),
    });
    const after = new Map(await contentOf(ground.directory(2)));
    assert.equal(after.delete('moved.json'), true);
    assert.deepEqual(after, before);

    const terminal = fakeTerminal();
    const args = ['set-address', ground.directory(3), '--member', '1', '--address', newAddress(1)];
    assert.equal(await runCli(args, { terminal, signal: new AbortController().signal }), 0);
    assert.match(terminal.output(), /node 1 will be looked for at moved-1:1, besides n1:1/);

    const [first] = await Promise.all([1, 2, 3].map((id) => ground.start(id, { address: newAddress(id) })));
    assert.ok(first !== undefined);
    assert.equal(await first.node.propose({ key: 'k', value: 4 }), 4);
    const isNoted = (addresses: readonly string[]): boolean => addresses.every((addr) => addr.startsWith('moved-'));
    await first.node
      .wait()
      .metrics(({ membership }) => isNoted([...membership.membership.nodes.values()].map(({ addr }) => addr)), 'notes');
  });

  test('refuses an id that is not another member, and a directory in use', async (t) => {
    const ground = await Ground.prepare(t);
    const running = await ground.single(1);
    const directory = ground.directory(1);
    await assert.rejects(setAddress({ directory, member: 2, address: 'a:1' }), StorageError);
    await ground.stop(running);
    await assert.rejects(setAddress({ directory, member: 1, address: 'a:1' }), (error) => {
      return error instanceof MembershipError && /start it with its new address/.test(error.message);
    });
    await assert.rejects(setAddress({ directory, member: 2, address: 'a:1' }), (error) => {
      return error instanceof MembershipError && /node 2 is no member; the members are 1/.test(error.message);
    });
    await writeFile(join(directory, 'moved.json'), '{ "two": 2 }');
    await assert.rejects(openDurableStorage({ directory }), (error) => {
      return error instanceof CorruptionError && /moved\.json must hold the addresses/.test(error.message);
    });
  });
});
