import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { backupGroups } from '../src/client/backup-groups.ts';
import { memoryKind, startHost } from '../src/index.ts';
import { TestHosts } from './support/test-hosts.ts';

const FULL = { code: 'NO_SPACE', retry: 'safe', nodes: [], message: /cart.*large.*more than 100000 bytes.*maxBytes/ };

/** Each request adds that many characters, so it is far smaller than what it adds. */
function carts(maxBytes: (key: string) => number, max = 1) {
  const cart = memoryKind({
    versions: { min: 1, max },
    ...(max > 1 && { migrations: { 2: (items: string[]) => void items.push('migrated') } }),
    initialState: (): string[] => [],
    apply: (items, length: number) => items.push('x'.repeat(length)),
    query: (items, _query: null) => items.length,
    maxBytes,
  });
  return { kinds: { cart }, hibernateAfterMs: 1000 };
}

/** Returns the number of writes before the first one that is rejected. */
async function fill(write: (at: number) => Promise<unknown>): Promise<number> {
  let count = 0;
  await assert.rejects(async () => {
    for (; count < 100; count += 1) {
      await write(count);
    }
  }, FULL);
  return count;
}

test('rejects the writes of a group above its limit at once, and nothing else', async () => {
  let limit = 100_000;
  const hosts = await TestHosts.start({ ...carts(() => limit), hostCount: 4 });
  const { client } = hosts.connect();
  const large = client.group('cart', 'large');
  const count = await fill(async () => {
    await hosts.run(large.propose(10_000));
    await hosts.advance(60);
  });
  assert.ok(count >= 10 && count <= 14, `${count} writes`);
  const startedMs = hosts.nowMs;
  for (const host of hosts.running) {
    await assert.rejects(hosts.run(host.group('cart', 'large').propose(1)), FULL);
  }
  assert.ok(hosts.nowMs - startedMs < 100, 'no host retries');
  assert.equal(await hosts.run(large.query(null)), count);
  assert.equal(await hosts.run(client.group('cart', 'small').propose(1)), 1);

  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  await assert.rejects(hosts.run(large.propose(1)), FULL);
  limit = 1_000_000;
  assert.equal(await hosts.run(large.propose(1)), count + 1);
  limit = 100_000;
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  await hosts.run(backupGroups(hosts.connectForBackups(), { directory: '/backup' }));
  assert.equal(await hosts.run(hosts.host(1).delete('cart', 'large')), true);
  assert.equal(await hosts.run(hosts.host(1).group('cart', 'large').propose(1)), 1);
});

test('migrates a group that is above its limit', async () => {
  const hosts = await TestHosts.start({ ...carts(() => 100_000), hostCount: 1 });
  await hosts.run(hosts.host(1).group('cart', 'large').propose(200_000));
  await hosts.stop(1);
  await hosts.run(
    hosts.launch(
      1,
      carts(() => 100_000, 2),
      [1],
    ),
  );
  await hosts.advance(5000);
  assert.equal(await hosts.run(hosts.host(1).group('cart', 'large').query(null)), 2);
  await assert.rejects(hosts.run(hosts.host(1).group('cart', 'large').propose(1)), FULL);
});

test('limits an application, and counts what its state retains instead of what was written', async () => {
  const { command, define } = appBuilder(() => new Map<number, string>());
  const set = command({ run: (texts, [key, text]: [number, string]) => void texts.set(key, text) });
  const hosts = await TestHosts.start({ kinds: { cart: { ...define({ commands: { set } }), maxBytes: 100_000 } } });
  const { commands } = hosts.host(1).group('cart', 'large');
  const text = 'x'.repeat(10_000);
  for (let count = 0; count < 30; count += 1) {
    await hosts.run(commands.set([0, text]));
  }
  const count = await fill((at) => hosts.run(commands.set([at + 1, text])));
  assert.ok(count >= 9 && count <= 14, `${count} writes`);
});

test('a full application warns, keeps refusing growth after a wake, blocks a growing timer, and accepts deletions', async () => {
  const { command, define } = appBuilder((): string[] => []);
  const add = command({ run: (texts) => texts.push('x'.repeat(10_000)) });
  const clear = command({ run: (texts) => texts.splice(0).length });
  const later = command({ run: (_texts, _input, { schedule }) => schedule('t', add, undefined, { afterMs: 10 }) });
  const cart = { ...define({ commands: { add, clear, later } }), maxBytes: 100_000 };
  const hosts = await TestHosts.start({ kinds: { cart }, hibernateAfterMs: 5000 });
  const { commands } = hosts.host(1).group('cart', 'large');
  await fill(() => hosts.run(commands.add()).then(() => hosts.advance(100)));
  const hasWarning = (): boolean =>
    hosts.running.some(({ node }) => node.health().reasons.some(({ code }) => code === 'STATE_NEARLY_FULL'));
  await hosts.until(hasWarning, 'the warning');
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  await assert.rejects(hosts.run(commands.add()), FULL);
  await hosts.run(commands.later());
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  const { groups } = await hosts.run(hosts.host(1).status());
  assert.equal(groups?.stuck[0]?.blockedBy, 'max-bytes');
  await hosts.run(commands.clear());
  await hosts.advance(1000);
  await hosts.run(commands.add());
});

test('rejects a limit that is not a positive number or a function', async () => {
  const options = { initialState: () => ({}), apply: () => null };
  assert.throws(() => memoryKind({ ...options, maxBytes: 0 }), /maxBytes/);
  const kinds = { cart: { ...memoryKind(options), maxBytes: -1 } };
  await assert.rejects(
    startHost({ id: 1, address: '127.0.0.1:0', peers: [], directory: null, kinds }),
    /the kind 'cart'.*maxBytes/,
  );
});

test('a full group whose effects wait hibernates, and runs them once its limit is raised', async () => {
  let [limit, runCount] = [100_000, 0];
  const { command, effect, define } = appBuilder((): string[] => []);
  const store = command({ run: (pages, _outcome: unknown) => void pages.push('x'.repeat(10_000)) });
  const download = effect({ run: () => String(++runCount).padEnd(10_000), concurrency: 1, onResult: store });
  const crawl = command({
    run: (_pages, _input, { emit }) => Array.from({ length: 30 }, () => emit(download, undefined)).length,
  });
  const app = define({ commands: { crawl, store }, effects: { download } });
  const kinds = { site: { ...app, maxBytes: () => limit } };
  const hosts = await TestHosts.start({ kinds, hibernateAfterMs: 1000, hostCount: 1 });
  await hosts.run(hosts.host(1).group('site', 'a').commands.crawl());
  await hosts.until(() => hosts.awakeCount === 0, 'hibernation');
  assert.ok(runCount >= 8 && runCount <= 15, `${runCount} effects`);
  limit = 1_000_000;
  await hosts.run(hosts.host(1).group('site', 'a').commands.store(null));
  await hosts.until(() => runCount === 30, 'the other effects');
});
