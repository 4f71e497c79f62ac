import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { runCommand } from '../../../cli/test/fake-terminal.ts';
import { openDurableStorage } from '../../src/adapters/storage/data-directory.ts';
import { CorruptionError, MembershipError, StorageError } from '../../src/base/errors.ts';
import { setAddress } from '../../src/offline/repair.ts';
import { addressOf } from '../support/cluster.ts';
import { contentOf, Workspace, write } from './durable-cluster.ts';

const newAddress = (id: number): string => `moved-${id}:1`;

describe('setAddress', () => {
  test('reconnects members that have all moved, and leaves the log unchanged', async (t) => {
    const workspace = await Workspace.prepare(t);
    const running = await workspace.three();
    await write(running[0].node, 3);
    for (const member of running) {
      await workspace.stop(member);
    }
    const before = await contentOf(workspace.directory(2));
    const report = await setAddress({ directory: workspace.directory(2), member: 1, address: newAddress(1) });
    assert.deepEqual(report, {
      directory: workspace.directory(2),
      member: 1,
      address: newAddress(1),
      loggedAddress: addressOf(1),
    });
    const after = new Map(await contentOf(workspace.directory(2)));
    assert.equal(after.delete('moved.json'), true);
    assert.deepEqual(after, before);

    const args = ['set-address', workspace.directory(3), '--member', '1', '--address', newAddress(1)];
    const { code, output } = await runCommand(args);
    assert.equal(code, 0);
    assert.match(output, /will try moved-1:1 for node 1, in addition to n1:1/);

    // The search for moved members takes several election timeouts. A session tolerates a change of leader.
    const config = { electionTimeoutMinMs: 600, electionTimeoutMaxMs: 900 };
    const [first] = await Promise.all([1, 2, 3].map((id) => workspace.start(id, { address: newAddress(id), config })));
    assert.ok(first !== undefined);
    assert.equal(await first.node.session().propose({ key: 'k', value: 4 }), 4);
    const isRecorded = (addresses: readonly string[]): boolean => addresses.every((addr) => addr.startsWith('moved-'));
    await first.node
      .wait(60_000)
      .metrics(
        ({ membership }) => isRecorded([...membership.membership.nodes.values()].map(({ addr }) => addr)),
        'the new addresses',
      );
  });

  test("rejects an ID that is not another member's, and a directory that is in use", async (t) => {
    const workspace = await Workspace.prepare(t);
    const running = await workspace.single(1);
    const directory = workspace.directory(1);
    await assert.rejects(setAddress({ directory, member: 2, address: 'a:1' }), StorageError);
    await workspace.stop(running);
    await assert.rejects(setAddress({ directory, member: 1, address: 'a:1' }), (error) => {
      return error instanceof MembershipError && /start it with its new address/.test(error.message);
    });
    await assert.rejects(setAddress({ directory, member: 2, address: 'a:1' }), (error) => {
      return error instanceof MembershipError && /node 2 is not a member; the members are 1/.test(error.message);
    });
    await writeFile(join(directory, 'moved.json'), '{ "two": 2 }');
    await assert.rejects(openDurableStorage({ directory }), (error) => {
      return error instanceof CorruptionError && /moved\.json must map node IDs to addresses/.test(error.message);
    });
  });
});
