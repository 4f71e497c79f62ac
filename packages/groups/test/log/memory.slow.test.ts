import assert from 'node:assert/strict';
import { test } from 'node:test';
import { queryObjects } from 'node:v8';
import { sampleEntry } from '../../../testing/src/conformance/sample-entries.ts';
import { GroupImage } from '../../src/log/group-image.ts';
import { openReplica, SharedDisk } from './shared-disk.ts';

test('a closed group keeps no objects in memory once it is archived, also after its wake time changes', async () => {
  const log = await new SharedDisk().open();
  for (let group = 1; group <= 50; group += 1) {
    const { store } = await openReplica(log, group);
    await store.append([sampleEntry(1, 1)]);
    await store.close();
  }
  await log.compact();
  await Promise.all([...log.groups()].map((group) => log.setWakeTime(group, 5)));
  // A finished async function can still refer to its last few groups.
  const count = queryObjects(GroupImage, { format: 'count' });
  assert.ok(count < 5, `${count} groups are not packed`);
  await log.close();
});
