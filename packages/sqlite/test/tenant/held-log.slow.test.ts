/** The log that a leader holds while another replica copies the database. A node has the same state machine as a tenant. */

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { type TestContext, test } from 'node:test';
import { REAL_TIME_CONFIG } from '../../../../test/support/real-time.ts';
import { until } from '../../../../test/support/until.ts';
import { Fetcher } from '../../src/node/copy/fetcher.ts';
import { CONFIG, insert, Shops, textsOf } from './support.ts';

/** Host 3 copies a database of 1 MB. Meanwhile, several times `snapshotLogBytesSinceLast` is written. */
async function writeDuringCopy(t: TestContext) {
  const config = { ...CONFIG, ...REAL_TIME_CONFIG, snapshotLogBytesSinceLast: 20_000, maxInSnapshotLogToKeep: 0 };
  const shops = await Shops.start(3, { config, hibernateAfterMs: 60_000 });
  const copy = Promise.withResolvers<void>();
  t.after(() => {
    copy.resolve();
    return shops.close();
  });
  const database = await shops.open(1, 'a');
  await shops.host(3).shutdown();
  const leader = () =>
    shops.running
      .map(({ parts }) => parts.replicas.awake.get(shops.groupOf('a'))?.handle)
      .find((each) => each?.isLeader) ?? assert.fail();
  const write = async (sizeBytes: number): Promise<void> => {
    await insert(database, randomBytes(sizeBytes / 2).toString('hex'));
    await leader().buildSnapshot();
  };
  await write(1_000_000);
  await write(2);

  const { fetch } = Fetcher.prototype;
  let copyCount = 0;
  t.mock.method(Fetcher.prototype, 'fetch', async function (this: Fetcher, ...args: Parameters<typeof fetch>) {
    await fetch.apply(this, args);
    copyCount += 1;
    await copy.promise;
  });
  await shops.start(3);
  await until(() => copyCount > 0, 'the copy');
  for (let count = 0; count < 8; count += 1) {
    await write(20_000);
  }
  return { shops, database, leader: leader(), finishCopy: copy.resolve, copyCount: () => copyCount };
}

test('a replica needs one copy if less than the size of the database is written meanwhile', async (t) => {
  const { shops, finishCopy, copyCount } = await writeDuringCopy(t);
  finishCopy();
  assert.equal((await (await shops.open(3, 'a')).read(textsOf)).length, 10);
  assert.equal(copyCount(), 1);
});

test('a leader purges the held log when the disk of its host is nearly full', async (t) => {
  const { shops, database, leader } = await writeDuringCopy(t);
  assert.ok(leader.status.purged.index < leader.status.snapshot.index);
  const { diskSpace } = shops.host(leader.env.nodeId).parts.replicas.shared;
  assert.ok(diskSpace.freeBytes !== null);
  t.mock.getter(diskSpace, 'freeBytes', () => leader.env.config.minFreeDiskBytes + 100_000);
  await until(() => leader.status.purged.index === leader.status.snapshot.index, 'the purge');
  await insert(database, 'accepted');
});
