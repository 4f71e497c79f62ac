/** Moves real processes from memory to LMDB, and checks everything that the library keeps beside the state. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { ConsensusClient } from 'zlayer-consensus/client';
import { restoreBackup } from 'zlayer-consensus/offline';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { NodeProcess } from '../../../../test/support/node-process.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { until } from '../../../../test/support/until.ts';
import { contentOf } from '../../../consensus/test/offline/durable-cluster.ts';
import { saveSnapshotAsBackup } from '../../../consensus/test/offline/snapshot-as-backup.ts';
import { convertStoppedCluster, type TableWriter } from '../../src/index.ts';
import type { ShopNodeOptions } from './shop-node.ts';

type Counts = Record<string, number>;

interface Timer {
  readonly atMs: number;
}

interface Effect {
  readonly key: string;
}

class ShopNode extends NodeProcess {
  static async start(t: TestContext, options: ShopNodeOptions): Promise<ShopNode> {
    const node = new ShopNode(t, [new URL('./shop-node.ts', import.meta.url), JSON.stringify(options)]);
    await node.nextMessage();
    return node;
  }

  /** Calls a method of the node. An error is returned as `{ thrown, message }`. */
  async call<Result = unknown>(path: string, ...values: unknown[]): Promise<Result> {
    this.send([path, ...values]);
    return (await this.nextMessage<{ value: Result }>()).value;
  }

  async stop(): Promise<void> {
    await this.call('shutdown');
    await this.kill();
  }
}

/** Three processes, of which at most one call each is in flight. */
class Shop {
  readonly root = temporaryDirectory();
  readonly peers: string[];
  readonly #t: TestContext;
  readonly #nodes = new Map<number, ShopNode>();

  constructor(t: TestContext, peers: string[]) {
    this.#t = t;
    this.peers = peers;
  }

  get nodes(): readonly ShopNode[] {
    return [...this.#nodes.values()];
  }

  node(id: number): ShopNode {
    return this.#nodes.get(id) ?? assert.fail(`node ${id} was not started`);
  }

  directory(program: ShopNodeOptions['program'], id: number): string {
    return join(this.root, program, `node-${id}`);
  }

  async start(program: ShopNodeOptions['program'], ids = [1, 2, 3], more: Partial<ShopNodeOptions> = {}) {
    const { root, peers } = this;
    const startOne = async (id: number): Promise<void> => {
      const joins = program === 'lmdb-app' && id > 1;
      const options = { program, id, peers, root, directory: this.directory(program, id), join: joins, ...more };
      this.#nodes.set(id, await ShopNode.start(this.#t, options));
    };
    await Promise.all(ids.map(startOne));
  }

  async untilVersion(version: number, id = 1): Promise<void> {
    await until(async () => (await this.node(id).call('commands.version')) === version);
  }

  async convert(ids = [1, 2, 3]): Promise<string> {
    const directories = ids.map((id) => this.directory('memory-app', id));
    const file = join(temporaryDirectory(), 'lmdb.backup');
    await convertStoppedCluster({ directories, file, kind: 'app', convert: copyCounts });
    return file;
  }

  async restore(file: string, directory: string): Promise<void> {
    await restoreBackup({ file, directory, nodeId: 1, address: this.peers[0] ?? '' });
  }

  async crashAndRestart(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.kill()));
    await this.start('lmdb-app');
    await this.untilVersion(3);
  }

  /** The effects that have reached the outside, as pairs of input and key. */
  deliveries(): readonly (readonly [name: string, key: string])[] {
    const lines = readFileSync(join(this.root, 'outside'), 'utf8').trim().split('\n');
    return lines.map((line) => JSON.parse(line));
  }
}

function copyCounts(state: Map<string, number>, rows: TableWriter): void {
  for (const [key, count] of state) {
    rows.table('counts').put(key, count);
  }
}

const KEYS = ['plain', 'ü'.repeat(256), '\0'.repeat(512)];

async function keyedCalls(node: ShopNode): Promise<readonly unknown[]> {
  const outcomes: unknown[] = [];
  for (const idempotencyKey of KEYS) {
    outcomes.push(await node.call('commands.order', 1, { idempotencyKey }));
  }
  outcomes.push(await node.call('commands.order', 100, { idempotencyKey: 'rejected' }));
  const failure = await node.call<{ message: string }>('commands.fail', null, { idempotencyKey: 'threw' });
  outcomes.push(/attempt \d+/.exec(failure.message)?.[0]);
  outcomes.push((await node.call<{ thrown: string }>('commands.order', 2, { idempotencyKey: 'plain' })).thrown);
  return outcomes;
}

/** Fills a cluster in memory with keys, timers, a failing effect and a dead letter, and stops it gracefully. */
async function fillAndStop(shop: Shop, add: (input: unknown) => Promise<unknown>) {
  await shop.start('memory-app');
  await shop.untilVersion(2);
  const node = shop.node(1);
  await add(['stock', 10]);
  const outcomes = await keyedCalls(node);
  assert.deepEqual(outcomes, [9, 8, 7, { ok: false, error: { code: 'SOLD_OUT' } }, 'attempt 1', 'INVALID_REQUEST']);
  await node.call('commands.add', ['stock', 1000]);
  assert.deepEqual(await keyedCalls(shop.node(2)), outcomes);
  const effectKeys = await node.call<string[]>('commands.send');
  await node.call('commands.cron');
  await node.call('commands.alarm', ['before', 0]);
  await until(async () => (await node.call<Effect[]>('deadLetters.list')).length === 1);
  await until(async () => (await node.call<Counts>('queries.all'))['rang before'] === 1);
  await node.call('commands.alarm', ['next year', 3e10]);
  const timer = await node.call('timers.get', 'next year');
  const counts = await node.call<Counts>('queries.all');
  const letters = await node.call<Effect[]>('deadLetters.list');
  await node.call('commands.alarm', ['meanwhile', 4000]);
  const dueMs = Date.now() + 4000;
  await Promise.all(shop.nodes.map((each) => each.stop()));
  return { outcomes, effectKeys, timer, counts, letters, dueMs };
}

type Filled = Awaited<ReturnType<typeof fillAndStop>>;

/** Checks that every node has the keys, the far timer, the counts, and each later tick once. */
async function checkState(shop: Shop, { outcomes, timer }: Filled, expected: Counts): Promise<void> {
  const isNewTick = ([key, count]: [string, number]): boolean =>
    key.includes('tick') && !(key in expected) && count === 1;
  for (const node of shop.nodes) {
    assert.deepEqual(await keyedCalls(node), outcomes);
    assert.deepEqual(await node.call('timers.get', 'next year'), timer);
    const all = Object.entries(await node.call<Counts>('queries.all'));
    assert.deepEqual(Object.fromEntries(all.filter((entry) => !isNewTick(entry))), expected);
    assert.ok(all.some(isNewTick));
  }
}

async function deliverAll(shop: Shop, { letters, effectKeys }: Filled): Promise<void> {
  const node = shop.node(1);
  assert.deepEqual(await shop.node(2).call('deadLetters.list'), letters);
  assert.ok((await shop.node(2).call<Effect[]>('effects.list')).some(({ key }) => key === effectKeys[0]));
  writeFileSync(join(shop.root, 'mail-is-up'), '');
  assert.equal(await shop.node(3).call('deadLetters.retry', letters[0]?.key), true);
  const sinceMs = Date.now();
  await until(async () => (await node.call<Timer>('timers.get', 'cron')).atMs > sinceMs + 300);
  assert.equal(await node.call('timers.cancel', 'cron'), true);
  await until(async () => (await node.call<Effect[]>('effects.list')).length === 0);
}

/** An effect may be delivered again, but only under the same key. */
async function checkDeliveries(shop: Shop, { effectKeys }: Filled): Promise<void> {
  const delivered = new Map<string, string>();
  for (const [name, key] of shop.deliveries()) {
    assert.equal(delivered.get(name) ?? key, key, `'${name}' was delivered under two keys`);
    delivered.set(name, key);
  }
  assert.deepEqual([delivered.get('letter'), delivered.get('fax')], effectKeys);
  const counts = await shop.node(1).call<Counts>('queries.all');
  for (const name of delivered.keys()) {
    assert.equal(counts[`sent ${name}`], 1, `'${name}' was delivered, and is not in the state`);
  }
}

async function checkAgreement(shop: Shop): Promise<void> {
  const checksumOf = async (node: ShopNode): Promise<unknown> => {
    await node.call('settle');
    return (await node.call<{ value?: string } | undefined>('checksum'))?.value;
  };
  await until(async () => {
    const sums = await Promise.all(shop.nodes.map(checksumOf));
    return sums.every((sum) => sum !== undefined && sum === sums[0]);
  });
  for (const node of shop.nodes) {
    assert.doesNotMatch(JSON.stringify(await node.call('health')), /DIFFER|DIVERGED/);
  }
}

test('a moved application keeps its keys, timers, effects, dead letters, clients and version', async (t) => {
  const shop = new Shop(t, await freeAddresses(3));
  const client = new ConsensusClient({ endpoints: shop.peers, timeoutMs: 60_000 });
  t.after(() => client.close());
  const add = (input: unknown): Promise<unknown> => Object(client.app()).commands.add(input);
  const filled = await fillAndStop(shop, add);
  const original = await contentOf(join(shop.root, 'memory-app'));
  const file = await shop.convert();
  assert.deepEqual(await contentOf(join(shop.root, 'memory-app')), original);

  const unconverted = join(shop.root, 'unconverted');
  await saveSnapshotAsBackup(shop.directory('memory-app', 1), `${unconverted}.backup`);
  await shop.restore(`${unconverted}.backup`, unconverted);
  await assert.rejects(shop.start('lmdb-app', [1], { directory: unconverted }), /convertStoppedCluster/);

  await shop.restore(file, shop.directory('lmdb-app', 1));
  await until(() => Date.now() > filled.dueMs);
  await shop.start('lmdb-app', [1]);
  await shop.start('lmdb-app', [2, 3]);
  for (const id of [2, 3]) {
    assert.equal(await shop.node(1).call('addVoter', id, shop.peers[id - 1]), undefined);
  }
  await shop.untilVersion(3);
  assert.deepEqual(await add(['visits', 1]), { ok: true, value: 1 });
  const expected = { ...filled.counts, visits: 1, 'rang meanwhile': 1, 'migration 3': 1 };
  await checkState(shop, filled, expected);
  await shop.crashAndRestart();
  await checkState(shop, filled, expected);
  await deliverAll(shop, filled);
  await shop.crashAndRestart();
  await checkState(shop, filled, { ...expected, 'sent letter': 1, 'sent fax': 1 });
  await checkDeliveries(shop, filled);
  await checkAgreement(shop);
});

test("after kill -9 under writes, the refusal's remedy keeps every acknowledged write", async (t) => {
  const shop = new Shop(t, await freeAddresses(3));
  await shop.start('memory-app');
  await shop.untilVersion(2);
  await shop.node(1).call('commands.cron');
  await Promise.all(shop.nodes.map((node) => node.stop()));
  await shop.start('memory-app');
  await shop.untilVersion(2);
  const leaderId = await shop.node(1).call<number>('leaderId');
  const followers = [1, 2, 3].filter((id) => id !== leaderId);
  for (let count = 1; count <= 20; count += 1) {
    assert.equal(await shop.node(leaderId).call('commands.add', ['writes', 1]), count);
  }
  await Promise.all(shop.nodes.map((node) => node.kill()));
  await assert.rejects(shop.convert(), /committed: start the nodes/);
  await assert.rejects(shop.convert(followers), new RegExp(`committed: add the directory of node ${leaderId}`));

  // The last leader is permanently lost. The cron timer keeps adding requests until the others stop.
  await shop.start('memory-app', followers);
  const [survivor = 0] = followers;
  await shop.untilVersion(2, survivor);
  assert.equal(await shop.node(survivor).call('removeMember', leaderId), undefined);
  await Promise.all(followers.map((id) => shop.node(id).stop()));
  await shop.restore(await shop.convert(followers), shop.directory('lmdb-app', 1));
  await shop.start('lmdb-app', [1]);
  assert.equal((await shop.node(1).call<Counts>('queries.all'))['writes'], 20);
});

test('a client that retries a committed request throughout the move gets the first response', async (t) => {
  const shop = new Shop(t, await freeAddresses(1));
  await shop.start('memory-apply', [1], { isFatal: true });
  const client = new ConsensusClient<string, number>({ endpoints: shop.peers, timeoutMs: 100_000 });
  t.after(() => client.close());
  await client.propose('door');
  const pending = client.propose('window').catch((error) => error.message);
  await shop.node(1).exit;
  await shop.start('memory-apply', [1], { isHidden: true });
  await shop.node(1).call('settle');
  await shop.node(1).stop();
  const { file } = await convertStoppedCluster({
    directories: [shop.directory('memory-apply', 1)],
    file: join(shop.root, 'lmdb.backup'),
    kind: 'apply',
    convert({ tables }: { tables: Map<string, number> }, rows) {
      assert.deepEqual(Object.fromEntries(tables), { door: 1, window: 1 });
      return [...tables].map(([name, count]) => rows.table('counts').put(name, count));
    },
  });
  await shop.restore(file, shop.directory('lmdb-apply', 1));
  await shop.start('lmdb-apply', [1]);
  assert.deepEqual([await pending, await client.propose('window'), await client.propose('door')], [1, 2, 2]);
});
