/** Reads each kind of row, record, request and file that release 0.12.0 has added. `version-8-data.ts` describes the data. */
import assert from 'node:assert/strict';
import { existsSync, globSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { before, describe, type TestContext, test } from 'node:test';
import { createNode } from 'zlayer-consensus';
import { inspectStorage } from 'zlayer-consensus/offline';
import { openStateReader } from 'zlayer-consensus-lmdb';
import { encodeBudget } from '../../packages/consensus/src/codec/session-bytes.ts';
import { msgpackCodec } from '../../packages/consensus/src/data/msgpack-codec.ts';
import { StateEnvironment } from '../../packages/lmdb/src/disk/state-environment.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { rowsOf, startGenerations } from './interrupted-write.ts';
import { callHost, productNamed, type Settings, singleNode, whileRunning } from './products.ts';
import { copyOf, extract } from './releases.ts';
import { appOf, BUDGET_BYTES, HOLDERS, type Items, startItems, startItemsHost } from './version-8-app.ts';
import { type Expected, recordVersion8, restoreFirstItem, UNTIL_CLUSTER } from './version-8-data.ts';

const RELEASE = join(import.meta.dirname, '0.12.0');
const WAIT = { timeout: 30_000, interval: 10 };
const recorded = temporaryDirectory();

before(async () => {
  if (existsSync(RELEASE)) {
    extract(RELEASE, 'version-8', recorded);
  } else {
    const [address = '', otherAddress = ''] = await freeAddresses(2);
    await recordVersion8(recorded, address, otherAddress);
  }
});

/** Copies a folder of the archive, and returns the settings for one of its data directories. */
async function settingsFor(t: TestContext, folder: string, source: string): Promise<Settings> {
  return singleNode(join(copyOf(t, join(recorded, folder)), source), (await freeAddresses(1))[0] ?? '');
}

function inCluster(clusterName: string, settings: Settings): Settings {
  return { ...settings, config: { ...settings.config, clusterName } };
}

function expectedOf(holder: string): Expected {
  return JSON.parse(readFileSync(join(recorded, holder, 'expected.json'), 'utf8'));
}

function statePathOf({ directory }: Settings): string {
  return globSync(join(directory, 'state', 'state-*'))[0] ?? assert.fail('the state is missing');
}

async function storedRowsOf(settings: Settings) {
  const reader = await openStateReader(statePathOf(settings), { isInUse: false });
  const rows = [...reader.rows()];
  await reader.close();
  return rows;
}

async function checkKeys({ commands }: Items, { keys }: Expected): Promise<void> {
  for (const [item, index] of Object.entries(keys)) {
    assert.equal((await commands.add(item, { idempotencyKey: item })).value, index);
    await assert.rejects(commands.add('other', { idempotencyKey: item }), /key/);
  }
}

async function checkLetters({ commands, queries, deadLetters }: Items, { letters }: Expected): Promise<void> {
  assert.deepEqual(await deadLetters.list(), letters);
  assert.deepEqual(letters.map(({ effect, command, attempts }) => `${effect} ${command?.trigger} ${attempts}`).sort(), [
    'command:fail onDead 1',
    'command:fail onResult 1',
    'command:fail timer 2',
    'command:refused onResult 1',
    'dying undefined 1',
  ]);
  await commands.add('repaired');
  for (const { key, input } of letters.filter(({ command }) => command !== undefined)) {
    assert.ok(await deadLetters.retry(key));
    assert.ok((await queries.list()).includes(JSON.stringify(input)), `${key} has run with another input`);
  }
  assert.equal((await deadLetters.list()).length, 1);
}

async function checkHeld(t: TestContext, { queries, effects }: Items, { items }: Expected): Promise<void> {
  assert.deepEqual(await queries.list(), items);
  assert.equal(await effects.resume(), true);
  const later = [...items, 'timer', 'result of effect'].sort();
  await t.waitFor(async () => assert.deepEqual(await queries.list(), later), WAIT);
}

describe('the items, random values, keys, dead letters and secret are kept', { concurrency: 3 }, () => {
  for (const holder of HOLDERS) {
    for (const source of ['killed', 'stopped', 'restored']) {
      test(`${holder}, ${source}`, async (t) => {
        const [settings, expected] = [await settingsFor(t, holder, source), expectedOf(holder)];
        const start = (): Promise<Items> =>
          holder === 'host' ? startItemsHost(settings) : startItems(holder, settings);
        if (source === 'restored') {
          await (holder === 'host'
            ? whileRunning(start(), () => callHost('restore', settings))
            : productNamed('consensus').restore(settings));
        }
        await whileRunning(start(), async (items) => {
          assert.deepEqual(await items.queries.list(), expected.items);
          assert.match(expected.items.join(), /half \ud83d,.*secret [\da-f-]{36} [\d.e-]+ [\d.e-]+$/);
          assert.match(String(expected.secret), /^[\da-f-]{72}$/);
          assert.equal((await items.commands.secret()).value, expected.secret);
          await checkKeys(items, expected);
          await checkLetters(items, expected);
        });
      });
    }
  }
});

test('declared tables replay each new request, after entries of cluster version 7', async (t) => {
  const { directory } = await settingsFor(t, 'tables', 'killed');
  const fromIndex = ((await inspectStorage({ directory, openStateReader })).stateApplied?.index ?? 0) + 1;
  const { entries } = await inspectStorage({ directory, openStateReader, fromIndex, limit: 1000 });
  const requests = entries.filter(({ kind }) => kind === 'normal').map(({ payload }) => Buffer.from(payload));
  const positionOf = (text: string): number => requests.findIndex((payload) => payload.includes(text));
  const texts = ['large before', 'fill-index', '"defaults":[{', 'large after', 'rerun', 'expire-keys'];
  const positions = texts.map(positionOf);
  assert.deepEqual(
    positions,
    positions.filter((position) => position >= 0).toSorted((a, b) => a - b),
  );
  assert.ok(positionOf("the leader has no command 'missing'") > 0, 'no onResult was refused');
  assert.ok(requests.some((payload) => payload.equals(encodeBudget(BUDGET_BYTES))));
  const large = expectedOf('tables').items.filter((item) => item.startsWith('large'));
  assert.deepEqual(large, ['large before']);
});

test('declared tables have each new kind of row, and an expired key stays removed', async (t) => {
  const settings = await settingsFor(t, 'tables', 'stopped');
  const rows = await storedRowsOf(settings);
  const keysOf = (name: string | null): unknown[] => rows.filter(({ table }) => table === name).map(({ key }) => key);
  const firstOf = (name: string) =>
    Object(msgpackCodec().decodeRequest(rows.find(({ table }) => table === name)?.bytes ?? assert.fail(name)));
  assert.deepEqual(keysOf(null), ['budget', 'cluster', 'failed', 'secret', 'version']);
  assert.deepEqual(keysOf('zlayer/rows/keys-by-age'), ['add/old']);
  assert.deepEqual(keysOf('zlayer/keys'), ['add/new']);
  assert.deepEqual(keysOf('zlayer/key-sweep'), ['counts', 'position']);
  assert.ok(Number(firstOf('zlayer/rows/key-clock').idleMs) > 0);
  assert.equal(keysOf('zlayer/rows/failed-commands').length, 4);
  assert.deepEqual(keysOf('zlayer/rows/failed-command-counts'), ['fail', 'refused']);
  const defaults = [{ table: 'notes', field: 'currency', value: 'EUR', sinceVersion: 2 }];
  assert.deepEqual(firstOf('zlayer/indexes').defaults, defaults);
  assert.equal(keysOf('zlayer/index/notes/currency/2/474a7f10').length, expectedOf('tables').items.length);
  await whileRunning(startItems('tables', settings), async ({ node, commands }) => {
    // The next request raises the budget.
    assert.equal(node.raft.runtime.stateMachine.changeBudget, BUDGET_BYTES);
    const effects = node.metrics().app?.effects.filter(({ dead }) => dead > 0);
    assert.deepEqual(
      effects?.map(({ name, dead }) => `${name} ${dead}`),
      ['dying 1', 'command:fail 3', 'command:refused 1'],
    );
    await commands.add('another input', { idempotencyKey: 'brief' });
  });
});

for (const holder of ['memory', 'tables'] as const) {
  for (const source of ['held-killed', 'held-stopped']) {
    test(`${holder}, ${source}: a timer and an effect run when the hold ends`, async (t) => {
      const settings = await settingsFor(t, holder, source);
      await whileRunning(startItems(holder, settings), (items) => checkHeld(t, items, expectedOf(holder)));
    });
  }
}

test('a host knows which groups are held or have dead letters', async (t) => {
  await whileRunning(startItemsHost(await settingsFor(t, 'host', 'stopped'), 'held'), async (items) => {
    const stuck = (await items.status()).groups?.stuck ?? [];
    assert.deepEqual(
      stuck.map(({ key, deadLetterCount, blockedBy }) => [key, deadLetterCount, blockedBy]),
      [
        ['first', 5, null],
        ['held', 5, 'held'],
      ],
    );
    await checkHeld(t, items, expectedOf('host'));
  });
});

test('a backup of groups names its cluster, so another cluster must choose whether effects run', async (t) => {
  const settings = inCluster('other', await settingsFor(t, 'host', 'restored'));
  await whileRunning(startItemsHost(settings), () => assert.rejects(callHost('restore', settings), /--hold-effects/));
});

for (const source of ['until', 'restored']) {
  test(`${source}: an earlier checksum checks the copy of an earlier moment, which is held permanently`, async (t) => {
    const [settings, expected] = [
      inCluster(UNTIL_CLUSTER, await settingsFor(t, 'memory', source)),
      expectedOf('memory'),
    ];
    if (source === 'restored') {
      const { directory, address } = settings;
      const { tail } = await restoreFirstItem(join(directory, '..'), expected, directory, address);
      assert.equal(tail?.checksum?.at.index, expected.keys['first']);
    }
    await whileRunning(startItems('memory', settings), async ({ queries, effects }) => {
      assert.deepEqual(await queries.list(), ['first']);
      await assert.rejects(effects.resume(), /held permanently/);
    });
  });
}

test('a copy of a node that was founded at version 8 stays a copy', async (t) => {
  const node = await createNode({ ...(await settingsFor(t, 'memory', 'copied')), app: appOf('memory') });
  t.after(() => node.shutdown());
  assert.match(String(node.metrics().clusterId), /\/v8$/);
  assert.ok(node.health().reasons.some(({ code }) => code === 'COPIED_STORE'));
});

/** Returns the kinds of the rows of an unfinished write. */
async function unfinishedRowsOf(settings: Settings): Promise<string[]> {
  const environment = await StateEnvironment.open(statePathOf(settings));
  const rows = [...environment.rows({ from: '\x01mark', to: '\x01s', isReverse: false })];
  await environment.close();
  return [...new Set(rows.map(([key]) => key.slice(1, 7)))];
}

for (const { source, unfinished, stored, replayed } of [
  { source: 'before-mark', unfinished: ['redo/1'], stored: 1, replayed: [2] },
  { source: 'after-mark', unfinished: ['mark/1', 'redo/1'], stored: 2, replayed: [] },
]) {
  test(`${source}: a start ends an interrupted write, and has all rows`, async (t) => {
    const settings = await settingsFor(t, 'interrupted', source);
    assert.deepEqual(await unfinishedRowsOf(settings), unfinished);
    const rows = (await storedRowsOf(settings)).filter(({ table }) => table === 'rows');
    assert.deepEqual(
      rows.map(({ key, bytes }) => [key, msgpackCodec().decodeRequest(bytes)]),
      rowsOf(stored),
    );
    await whileRunning(startGenerations(settings), async (node) => {
      assert.deepEqual(await node.rows(), rowsOf(2));
      assert.deepEqual(node.applied, replayed);
    });
    assert.deepEqual(await unfinishedRowsOf(settings), []);
  });
}

test('the seal of a SQLite backup passes, unless a page has changed', async (t) => {
  const { start, restore } = productNamed('sqlite');
  const settings = await settingsFor(t, 'sqlite', 'restored');
  await restore(settings);
  assert.deepEqual(await whileRunning(start(settings), (node) => node.list()), ['a', 'b', 'c']);
  const file = join(settings.directory, '..', 'backup');
  const bytes = readFileSync(file);
  // SQLite does not read the middle of the first page.
  writeFileSync(file, bytes.fill(1, 2000, 2001));
  await assert.rejects(restore({ ...settings, directory: `${settings.directory}-2` }), /does not match its checksum/);
});
