import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { until } from '../../../../test/support/until.ts';
import { FileMarkers } from '../../src/node/copy/file-markers.ts';
import { insert, SHORT_LOG, type ShopOptions, Shops, textsOf } from './support.ts';

/** The rows fill several chunks of the file. */
const TEXTS = [...Array.from({ length: 6 }, (_, index) => String(index).repeat(100_000)), 'the last row'];

async function start(t: TestContext, hostCount: number, options: ShopOptions): Promise<Shops> {
  const shops = await Shops.start(hostCount, options);
  t.after(() => shops.close());
  return shops;
}

async function fill(shops: Shops): Promise<void> {
  const database = await shops.open(1, 'a');
  for (const text of TEXTS) {
    await insert(database, text);
  }
  await shops.untilHibernated('a');
}

function pathOf(shops: Shops, id: number): string {
  return join(shops.directoryOf(id, 'a'), 'db');
}

/** Waits until the host has its own hibernating copy of the file on host 1. */
async function untilCopied(shops: Shops, id: number): Promise<void> {
  const group = shops.groupOf('a');
  const isCopied = (): boolean =>
    shops.running.every(({ parts }) => !parts.replicas.isActive(group) && !parts.catalogue.state.moves.has(group)) &&
    statSync(pathOf(shops, id), { throwIfNoEntry: false }) !== undefined &&
    readFileSync(pathOf(shops, id)).equals(readFileSync(pathOf(shops, 1)));
  await until(isCopied, `the file on host ${id}`);
}

/** Changes one byte of a value, which SQLite cannot detect. As after a fault of the disk, the file seems untouched. */
function corruptValue(path: string, text: string): void {
  const bytes = readFileSync(path);
  const { mtime } = statSync(path);
  bytes.write('?', bytes.indexOf(text));
  writeFileSync(path, bytes);
  utimesSync(path, mtime, mtime);
  writeFileSync(`${path}-status`, `${bytes.length} ${statSync(path, { bigint: true }).mtimeNs} 0`);
}

test('a host that returns gets the file of a tenant that has hibernated meanwhile, without any call', async (t) => {
  const shops = await start(t, 3, SHORT_LOG);
  await shops.open(3, 'a');
  await shops.host(3).shutdown();
  await fill(shops);
  await shops.start(3);
  await untilCopied(shops, 3);
});

test('synchronous reads see no corrupt or missing file while its replica wakes and repairs it', async (t) => {
  const shops = await start(t, 2, {});
  const database = await shops.open(1, 'a');
  await insert(database, 'intact');
  await shops.untilScrubbed(1);
  const corrupt = (path: string): void => {
    corruptValue(path, 'intact');
    new FileMarkers(path).markSuspect('corrupt');
  };
  for (const damage of [rmSync, corrupt]) {
    await shops.untilHibernated('a');
    damage(pathOf(shops, 1));
    let isDone = false;
    const reading = database.read(textsOf).finally(() => {
      isDone = true;
    });
    const seen = new Set<string>();
    for (; !isDone; await setImmediate()) {
      try {
        seen.add(textsOf(database).join());
      } catch (error) {
        seen.add(Object(error).code);
      }
    }
    assert.deepEqual([...seen.add((await reading).join())], ['NO_REPLICA', 'intact']);
  }
});

test('synchronous reads recover without another call, after a replica could not save its position', async (t) => {
  const shops = await start(t, 1, {});
  const database = await shops.open(1, 'a');
  await shops.untilHibernated('a');
  // A directory in place of the temporary file fails the write, as a full disk or a lack of file descriptors would.
  const temporaryFile = `${pathOf(shops, 1)}-node-new`;
  mkdirSync(temporaryFile);
  await insert(database, 'kept');
  await shops.untilHibernated('a');
  rmSync(temporaryFile, { recursive: true });

  assert.throws(() => textsOf(database), { code: 'NO_REPLICA' });
  await t.waitFor(() => assert.deepEqual(textsOf(database), ['kept']), { timeout: 20_000 });
  await shops.untilHibernated('a');
  assert.deepEqual(textsOf(database), ['kept']);
});

test('synchronous reads refuse the empty file that remains while a missing one cannot be replaced', async (t) => {
  const shops = await start(t, 1, { config: { ...SHORT_LOG.config, storageTimeoutMs: 1200 } });
  const database = await shops.open(1, 'a');
  await fill(shops);
  rmSync(pathOf(shops, 1));

  // The second attempt finds the file that the first has created.
  const failureTimesMs = new Set<number>();
  await until(() => {
    assert.throws(() => textsOf(database), { code: 'NO_REPLICA' });
    const failure = shops.host(1).parts.replicas.slots.failureOf(shops.groupOf('a'));
    if (failure !== null) {
      failureTimesMs.add(failure.atMs);
    }
    return failureTimesMs.size === 2;
  }, 'two failed repairs');
});

test('the scrub wakes no intact database, and replaces one that has a changed value or is missing', async (t) => {
  const shops = await start(t, 3, { scrubIntervalMs: 1 });
  await fill(shops);
  await untilCopied(shops, 2);
  await untilCopied(shops, 3);
  const [wokenCount, passedCount] = [shops.countOf(3, 'replica.woken'), shops.countOf(3, 'scrub.passed')];
  await until(() => shops.countOf(3, 'scrub.passed') >= passedCount + 2, 'the scrub');
  assert.equal(shops.countOf(3, 'replica.woken'), wokenCount);

  const faults = [
    [3, (path: string) => corruptValue(path, 'the last row'), /is damaged: its checksum/],
    [2, (path: string) => rmSync(path), /is missing/],
  ] as const;
  for (const [id, damage, message] of faults) {
    const { catalogue } = shops.host(id).parts;
    const group = shops.groupOf('a');
    const isReplaced = (): boolean =>
      catalogue.state.groups.get(group)?.replicas.some(({ host, generation }) => host === id && generation > group) ===
      true;
    await shops.untilHibernated('a');
    damage(pathOf(shops, id));
    await until(isReplaced, 'a new replica');
    await untilCopied(shops, id);
    assert.match(
      shops.logLines.find((line) => line.startsWith(`host ${id}: the replica of group shop/"a" is corrupt`)) ?? '',
      message,
    );
  }
  assert.ok(!shops.logLines.some((line) => /^host 1: .* is corrupt, and/.test(line)));
  for (const { id } of shops.running) {
    assert.deepEqual(textsOf(await shops.open(id, 'a')), TEXTS);
  }
});

test('the scrub reports a damaged database that is the only copy, and keeps it', async (t) => {
  const shops = await start(t, 1, { scrubIntervalMs: 1 });
  await fill(shops);
  corruptValue(pathOf(shops, 1), 'the last row');
  const damaged = readFileSync(pathOf(shops, 1));
  await until(() => shops.countOf(1, 'scrub.failed') > 3, 'the scrub');
  await assert.rejects(shops.host(1).open('shop', 'a', { timeoutMs: 500 }));
  assert.ok(readFileSync(pathOf(shops, 1)).equals(damaged));
});

test('a write on a damaged page of a tenant repairs that replica, and the others continue', async (t) => {
  const shops = await start(t, 3, {});
  await fill(shops);
  await untilCopied(shops, 2);
  await shops.untilScrubbed(2);
  corruptValue(pathOf(shops, 2), 'the last row');
  await insert(await shops.open(2, 'a'), 'new');
  for (const { id } of shops.running) {
    assert.deepEqual(await (await shops.open(id, 'a')).read(textsOf), [...TEXTS, 'new']);
  }
});

test('a host with a consensus thread and a new disk is ready only when another host may stop', async (t) => {
  const shops = await start(t, 3, SHORT_LOG);
  await fill(shops);
  await shops.host(3).shutdown();
  await until(() => shops.running.some(({ node }) => node.isLeader()), 'a leader');
  await shops.host(1).node.removeMember(3);
  rmSync(join(shops.root, '3'), { recursive: true });
  const { node } = await shops.start(3, { thread: 'worker', join: true });
  await until(() => node.health().ready, 'host 3 to be ready');
  assert.equal((await fetch(`http://${node.address}/readyz`)).status, 200);
  await shops.host(2).shutdown();
  const database = await shops.open(3, 'a');
  await insert(database, 'after');
  assert.deepEqual(textsOf(database), [...TEXTS, 'after']);
});
