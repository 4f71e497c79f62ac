/** A node finishes the fill of an index that an earlier release has begun. `record-tables.ts` describes the data. */
import assert from 'node:assert/strict';
import { globSync } from 'node:fs';
import { basename, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { inspectStorage } from 'zlayer-consensus/offline';
import { openStateReader } from 'zlayer-consensus-lmdb';
import { msgpackCodec } from '../../packages/consensus/src/data/msgpack-codec.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { productNamed, singleNode } from './products.ts';
import { recordData } from './record-data.ts';
import { archivesIn, newDirectory, RELEASES, unpack } from './releases.ts';

const NEW_INDEX = 'zlayer/unique/parts/serial/2';

/** Returns the states of a stopped node's indexes by their fields, and a function that counts the rows of a table. */
async function storedIn(directory: string) {
  const [path = ''] = globSync(join(directory, 'state', 'state-*'));
  const reader = await openStateReader(path, { isInUse: false });
  const tables: (string | null)[] = [];
  const states: Record<string, string> = {};
  for (const { table, bytes } of reader.rows()) {
    tables.push(table);
    const { indexes = [] } = table === 'zlayer/indexes' ? Object(msgpackCodec().decodeRequest(bytes)) : {};
    for (const { fields, status } of indexes) {
      states[fields] = status.state;
    }
  }
  await reader.close();
  return { states, countOf: (name: string): number => tables.filter((table) => table === name).length };
}

async function checkUnfinished(directory: string, items: number): Promise<void> {
  const { states, countOf } = await storedIn(directory);
  assert.deepEqual(states, { code: 'ready', 'isEven,code': 'ready', number: 'ready', serial: 'filling' });
  assert.deepEqual([countOf('items'), countOf(`${NEW_INDEX}/skipped`)], [items, items]);
  assert.ok(countOf(NEW_INDEX) > 0 && countOf(NEW_INDEX) + items < countOf('parts'));
}

async function checkFill(root: string, source: string): Promise<void> {
  const { start, restore } = productNamed('tables');
  const settings = singleNode(join(root, source), (await freeAddresses(1))[0] ?? '');
  const { directory } = settings;
  await (source === 'restored' ? restore(settings) : checkUnfinished(directory, source === 'killed' ? 2 : 3));
  if (source === 'killed') {
    const fromIndex = ((await inspectStorage({ directory, openStateReader })).stateApplied?.index ?? 0) + 1;
    const { entries } = await inspectStorage({ directory, openStateReader, fromIndex });
    assert.ok(
      entries.some(({ payload }) => Buffer.from(payload).includes('fill-index')),
      'no step is replayed',
    );
  }
  const node = await start(settings);
  assert.deepEqual(await node.list().finally(node.stop), ['a', 'b', 'c']);
  const { states, countOf } = await storedIn(directory);
  assert.deepEqual(states, { code: 'ready', 'isEven,code': 'ready', number: 'ended', serial: 'ready' });
  assert.deepEqual([countOf(NEW_INDEX), countOf(`${NEW_INDEX}/skipped`)], [countOf('parts'), 0]);
}

async function checkAll(t: TestContext, root: string): Promise<void> {
  for (const source of ['killed', 'stopped', 'restored']) {
    await t.test(source, () => checkFill(root, source));
  }
}

for (const release of RELEASES.filter((each) => archivesIn(each, 'data').includes('tables'))) {
  test(`the fill that release ${basename(release)} has left unfinished ends with a complete index`, (t) =>
    checkAll(t, unpack(t, release, 'tables.data')));
}

test('the data that the next release will record has an unfinished fill, which ends with a complete index', async (t) => {
  const root = newDirectory(t);
  await recordData('tables', root, (await freeAddresses(1))[0] ?? '');
  await checkAll(t, root);
});
