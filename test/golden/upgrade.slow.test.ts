/** Real nodes of this commit run on the data and the backups of every release, and on the traffic of those it can run beside. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { IS_EXHAUSTIVE } from '../support/exhaustive.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { PRODUCTS, productNamed, productsOf, singleNode, whileRunning } from './products.ts';
import { recordData } from './record-data.ts';
import { archivesIn, NEWEST_RELEASE, newDirectory, RELEASES, unpack } from './releases.ts';
import { decodeTraffic, type Packet, replayTraffic } from './traffic.ts';

const TIMEOUT_MS = 30_000;

async function checkData(root: string, name: string, source: string): Promise<void> {
  const { start, restore } = productNamed(name);
  const [address = ''] = await freeAddresses(1);
  const settings = singleNode(join(root, source), address);
  if (source === 'restored') {
    await restore(settings);
  }
  await whileRunning(start(settings), async (node) => {
    assert.deepEqual(await node.list(), ['a', 'b', 'c']);
    await node.add('d');
  });
  await whileRunning(start(settings), async (node) => assert.deepEqual(await node.list(), ['a', 'b', 'c', 'd']));
}

async function checkTraffic(t: TestContext, root: string, name: string): Promise<void> {
  const { names, packets }: { names: string[]; packets: Packet[] } = JSON.parse(
    readFileSync(join(root, 'traffic.json'), 'utf8'),
  );
  assert.deepEqual(decodeTraffic(packets), names);
  const peers = await freeAddresses(3);
  const settings = { ...singleNode(join(root, 'follower'), peers[2] ?? ''), id: 3, peers };
  await whileRunning(productNamed(name).start(settings), async (follower) => {
    const list = () => follower.list({ consistency: 'stale' });
    assert.deepEqual(await list(), ['a']);
    const received = packets.filter(({ node }) => node === 3);
    // The reads keep a group awake. Its host cannot register without real peers, and so would not wake it for a message.
    await Promise.all([
      replayTraffic(received, settings.address, AbortSignal.timeout(TIMEOUT_MS)),
      t.waitFor(async () => assert.deepEqual(await list(), ['a', 'b', 'c']), { timeout: TIMEOUT_MS, interval: 10 }),
    ]);
  });
}

for (const release of RELEASES) {
  // A killed node has both a snapshot and a log to replay. The oldest and the newest release cover the other ways.
  const isOpenedInEachWay = IS_EXHAUSTIVE || release === RELEASES[0] || release === NEWEST_RELEASE;
  describe(`release ${basename(release)}`, { concurrency: 4 }, () => {
    for (const name of archivesIn(release, 'data')) {
      for (const source of isOpenedInEachWay ? ['stopped', 'killed', 'restored'] : ['killed']) {
        test(`${name}: a ${source} node has its data, and stores more`, (t) =>
          checkData(unpack(t, release, `${name}.data`), name, source));
      }
    }
    for (const name of archivesIn(release, 'traffic')) {
      test(`${name}: a follower catches up from the recorded traffic`, (t) =>
        checkTraffic(t, unpack(t, release, `${name}.traffic`), name));
    }
  });
}

test('the newest release has data of every product', () => {
  const names = productsOf(NEWEST_RELEASE).map(([name]) => name);
  assert.deepEqual(archivesIn(NEWEST_RELEASE, 'data').toSorted(), names.sort());
});

for (const name of Object.keys(PRODUCTS).filter((each) => !archivesIn(NEWEST_RELEASE, 'data').includes(each))) {
  test(`${name}: the data that the next release will record can be read`, async (t) => {
    const root = newDirectory(t);
    await recordData(name, root, (await freeAddresses(1))[0] ?? '');
    for (const source of ['stopped', 'killed', 'restored']) {
      await checkData(root, name, source);
    }
  });
}
