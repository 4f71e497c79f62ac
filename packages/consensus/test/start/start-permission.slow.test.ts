/** When empty nodes create a cluster, and when a single node may add members. */
import assert from 'node:assert/strict';
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../../../test/support/real-time.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { until } from '../../../../test/support/until.ts';
import { HttpNetwork } from '../../src/adapters/network/http/index.ts';
import { MemLogStore, MemStateMachine } from '../../src/adapters/storage/memory/index.ts';
import { type CommonNodeOptions, type ConsensusNode, ConsensusNodeBuilder, createNode } from '../../src/index.ts';

const SILENT = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };
const STATE = { initialState: () => ({}), apply: () => null };
const LIMIT = { timeoutMs: 60_000 };
/** A node with this address opens no port, and nothing connects to it. */
const REMOTE = { address: 'node-1.example:9000', listen: () => undefined };

async function create(t: TestContext, options: Partial<CommonNodeOptions> & { readonly address: string }) {
  const defaults = { id: 1, peers: [options.address], directory: null, config: REAL_TIME_CONFIG, logger: SILENT };
  const node = await createNode({ ...defaults, authToken: 'the-cluster-secret', ...options, ...STATE });
  t.after(() => node.shutdown());
  return node;
}

async function assertWaits(node: ConsensusNode<never, unknown>, advice: string): Promise<void> {
  await until(() => node.health().reasons.some(({ message }) => message.includes(advice)));
  assert.equal(node.isInitialized(), false);
}

describe('an empty node on another address than loopback', () => {
  test('creates a cluster once its directory has the file create-cluster, and removes the file', async (t) => {
    const directory = temporaryDirectory();
    const file = join(directory, 'create-cluster');
    const node = await create(t, { ...REMOTE, directory });
    await assertWaits(node, `touch ${file}`);
    writeFileSync(file, '');
    await node.ready;
    assert.equal(existsSync(file), false);
    await node.shutdown();

    // The node may be killed before it has removed the file.
    writeFileSync(file, '');
    await (await create(t, { ...REMOTE, directory })).ready;
    assert.equal(existsSync(file), false);
  });

  test("ignores that file with clusterState 'existing'", async (t) => {
    const directory = temporaryDirectory();
    writeFileSync(join(directory, 'create-cluster'), '');
    await assertWaits(await create(t, { ...REMOTE, directory, clusterState: 'existing' }), "clusterState to 'new'");
  });

  test("needs clusterState 'new' if its data is in memory", async (t) => {
    await assertWaits(await create(t, REMOTE), "clusterState to 'new'");
    await (await create(t, { ...REMOTE, clusterState: 'new' })).ready;
  });
});

test('a node that was assembled by hand needs permission, except on loopback', async (t) => {
  const build = async (address: string) => {
    const builder = new ConsensusNodeBuilder(1, address).withConfig(REAL_TIME_CONFIG).withLogger(SILENT);
    const node = await builder.buildWith(new MemLogStore(), new MemStateMachine(STATE), new HttpNetwork());
    t.after(() => node.shutdown());
    return node;
  };
  for (const address of ['127.0.0.2:1', '[::1]:1', 'localhost:1', 'a.localhost:1']) {
    assert.equal(await (await build(address)).bootstrapIfNeeded({ peers: [address], ...LIMIT }), true);
  }
  for (const address of ['10.0.0.1:1', '127.example:1', 'localhost.example:1']) {
    const [node, peers] = [await build(address), [address]];
    const message = /permit a new cluster by setting clusterState to 'new'/;
    await assert.rejects(node.bootstrapIfNeeded({ peers, timeoutMs: 1 }), { code: 'TIMEOUT', message });
    assert.equal(await node.bootstrapIfNeeded({ peers, clusterState: 'new', ...LIMIT }), true);
  }
});

describe('a node whose peers list only itself', () => {
  test('adds no member on loopback, until it is restarted with that member in its peers', async (t) => {
    const peers = await freeAddresses(2);
    const [first = '', second = ''] = peers;
    const directory = temporaryDirectory();
    const alone = await create(t, { address: first, directory });
    await alone.ready;
    const lines: string[] = [];
    const write = (_fields: object, message: string): void => void lines.push(message);
    const logger = { ...SILENT, info: write, warn: write };
    const joining = await create(t, { id: 2, address: second, peers, join: true, logger });
    const message = /restart it with the new nodes in its peers, or .* clusterState 'existing'/;
    await assert.rejects(alone.addVoter(2, second), { code: 'MEMBERSHIP', message });
    await until(() => lines.some((line) => message.test(line)));
    assert.deepEqual(alone.allMemberIds(), [1]);
    await alone.shutdown();
    await create(t, { address: first, peers, directory });
    await joining.ready;
  });

  test('adds a member once the file of its clusterState is gone', async (t) => {
    const [first = '', second = ''] = await freeAddresses(2);
    const file = join(temporaryDirectory(), 'state');
    writeFileSync(file, 'new');
    const alone = await create(t, { address: first, clusterState: { file } });
    await alone.ready;
    await create(t, { id: 2, address: second, peers: [first, second] });
    await assert.rejects(alone.addLearner(2, second), { code: 'MEMBERSHIP', message: /write 'existing' to .*state$/ });
    rmSync(file);
    await alone.addVoter(2, second, LIMIT);
  });
});
