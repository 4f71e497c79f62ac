/** The log truncates whole entries only. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Entry, normalEntry } from '../../../../src/core/entry.ts';
import { logId } from '../../../../src/core/ids.ts';
import { LogFixture } from './log-fixture.ts';
import { corruptSegment } from './segment-file.ts';

/** The indexes 1 to 3, 4 to 6, ... Each fills most of a segment. */
const LOG: readonly Entry[] = [1, 4, 7, 10].map((index) => normalEntry(logId(1, index), 0, new Uint8Array(3000), 3));

const WITHIN = { code: 'STORAGE', message: /cannot truncate from 5, within the entry at 4/ };

async function openFilled(): Promise<LogFixture> {
  const fixture = new LogFixture();
  await fixture.open();
  for (const entry of LOG) {
    await fixture.store.append([entry]);
  }
  return fixture;
}

test('rejects a truncation within an entry of an earlier process, and all later writes', async () => {
  const fixture = await openFilled();
  await fixture.killAndOpen();
  const writes = [fixture.store.truncate(5), fixture.store.append([normalEntry(logId(2, 5), 0, new Uint8Array(1))])];
  await Promise.all(writes.map((write) => assert.rejects(write, WITHIN)));
  await fixture.killAndOpen();
  assert.deepEqual(await fixture.readAll(), LOG);
});

test('rejects a truncation within an entry that is still queued', async () => {
  const fixture = new LogFixture();
  await fixture.open();
  await Promise.all([fixture.store.append(LOG), assert.rejects(fixture.store.truncate(5), WITHIN)]);
});

test('truncates from the first index of the log, even if that lies within an entry', async () => {
  const fixture = await openFilled();
  await Promise.all([fixture.store.purge(logId(1, 4)), fixture.store.truncate(5)]);
  assert.deepEqual((await fixture.killAndOpen()).lastLogId, logId(1, 4));
});

test('truncates an entry that is corrupt', async () => {
  const fixture = await openFilled();
  const path = fixture.segments.at(-2) ?? '';
  const corruption = { part: 'entry', index: 7, type: 'flip', seed: 1 } as const;
  await fixture.put(path, corruptSegment(fixture.fileSystem.fileBytes(path), corruption));
  await fixture.killAndOpen();
  await assert.rejects(fixture.readAll(), { code: 'CORRUPTION' });
  await fixture.store.truncate(7);
  assert.deepEqual(await fixture.readAll(), LOG.slice(0, 2));
});

test('keeps a committed LogId that is saved while a truncation is being checked', async () => {
  const fixture = await openFilled();
  const { store } = fixture;
  const truncated = store.truncate(10);
  await store.saveCommitted(logId(1, 3));
  // The check starts by reading the entry.
  fixture.onOperation = ({ type }) => {
    if (type === 'read') {
      fixture.onOperation = null;
      void store.saveCommitted(logId(1, 6));
    }
  };
  await truncated;
  await store.close();
  assert.deepEqual((await fixture.open()).committed, logId(1, 6));
});
