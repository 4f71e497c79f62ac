/** How a log uses its disk: what is written when, and how much room it takes. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { sampleEntries, sampleEntry } from '../../../../testing/src/conformance/sample-entries.ts';
import { encodeEntries } from '../../../src/codec/record.ts';
import { joinEntries } from '../../../src/core/entry.ts';
import { logId } from '../../../src/core/ids.ts';
import { FileLogStore } from '../../../src/storage/wal/index.ts';
import { BATCH_HEADER_BYTES } from '../../../src/storage/wal/log-format.ts';
import { PREALLOCATED_SEGMENTS_MAX } from '../../../src/storage/wal/segment-writer.ts';
import { LogLab } from './log-lab.ts';
import { DIRECTORY } from './log-place.ts';

describe('a log in files', () => {
  test('writes all that is called in one turn with one write of the device', async () => {
    const lab = new LogLab();
    await lab.open();
    lab.operations = [];
    await Promise.all([
      lab.store.saveHardState({ term: 2, votedFor: 1, promiseMs: 0, lostUpTo: null }),
      lab.store.truncate(1),
      lab.store.append(sampleEntries(2, 1, 4)),
      lab.store.purge(logId(2, 1)),
    ]);
    assert.deepEqual(
      lab.operations.filter(({ path }) => !path.endsWith('high-water')).map(({ type }) => type),
      ['write', 'sync'],
    );
  });

  test('finds each entry of lists that were encoded one by one and written as one', async () => {
    const lab = new LogLab();
    await lab.open();
    const lists = [0, 1, 2].map((list) => [1, 2, 3].map((at) => sampleEntry(1, 3 * list + at, 10 * list + at)));
    for (const list of lists) {
      encodeEntries(list);
    }
    await lab.store.append(joinEntries(lists));
    const readEach = () => Promise.all(lists.flat().map(({ logId: { index } }) => lab.store.read(index, index + 1, 1)));
    assert.deepEqual((await readEach()).flat(), lists.flat());
    await lab.killAndOpen();
    assert.deepEqual((await readEach()).flat(), lists.flat());
  });

  test('lets the committed position go with the next write', async () => {
    const lab = new LogLab();
    await lab.open();
    await lab.store.append(sampleEntries(1, 1, 4));
    lab.operations = [];
    const noted = lab.store.saveCommitted(logId(1, 3));
    await lab.store.append([sampleEntry(1, 4)]);
    await noted;
    assert.equal(lab.operations.filter(({ type }) => type === 'sync').length, 1);
    assert.deepEqual((await lab.killAndOpen()).committed, logId(1, 3));
  });

  test('does not let the committed position pass entries that wait for a later batch', async () => {
    const lab = new LogLab();
    await lab.open();
    const first = lab.store.append([sampleEntry(1, 1, 700_000)]);
    const rest = [lab.store.append([sampleEntry(1, 2, 700_000)]), lab.store.saveCommitted(logId(1, 2))];
    await first;
    lab.isSyncFailing = true;
    await Promise.allSettled(rest);
    const { committed, lastLogId } = await lab.killAndOpen();
    assert.ok(committed.index <= lastLogId.index, `${committed.index} is committed, of ${lastLogId.index}`);
  });

  test('uses the segments of what was purged again, so that it takes no more room than before', async () => {
    const lab = new LogLab();
    await lab.open();
    const sizes: number[] = [];
    for (let round = 0; round < 12; round += 1) {
      for (let index = 1; index <= 20; index += 1) {
        await lab.store.append([sampleEntry(1, 20 * round + index, 200)]);
      }
      await lab.store.purge(logId(1, 20 * round + 15));
      sizes.push(lab.fileSystem.usedBytes);
    }
    assert.ok(Math.max(...sizes) <= 6 * 4096, `bytes taken after each round: ${sizes.join(', ')}`);
    assert.deepEqual(await lab.readAll(), sampleEntries(1, 236, 241, 200));
  });

  test('fills each new segment once', async () => {
    const lab = new LogLab();
    await lab.open();
    for (let index = 1; index <= 100; index += 1) {
      await lab.store.append([sampleEntry(1, index, 200)]);
    }
    const filled = lab.operations.filter(({ type, path }) => type === 'write' && path.endsWith('/spare')).length;
    // Perhaps there is one for the next.
    assert.ok(filled <= lab.segments.length + 1, `${filled} for ${lab.segments.length} segments`);
  });

  test('fills a file that a write waits for in few steps: each takes a turn of the event loop', async () => {
    const lab = new LogLab();
    await lab.open();
    lab.operations = [];
    await lab.store.append([sampleEntry(1, 1, 6 * 1024 * 1024)]);
    const untilNamed = lab.operations.slice(
      0,
      lab.operations.findIndex(({ type }) => type === 'rename'),
    );
    assert.equal(untilNamed.filter(({ type }) => type === 'write').length, 2);
  });

  test('fills no new file when each purge gives back several segments', async () => {
    const lab = new LogLab();
    await lab.open();
    const filled: number[] = [];
    for (let round = 0; round < 8; round += 1) {
      lab.operations = [];
      for (let index = 1; index <= 40; index += 1) {
        await lab.store.append([sampleEntry(1, 40 * round + index, 200)]);
      }
      await lab.store.purge(logId(1, 40 * round + 40));
      filled.push(lab.operations.filter(({ type, path }) => type === 'write' && path.endsWith('/spare')).length);
    }
    // Until then the log got the files that it needs.
    assert.deepEqual(filled.slice(5), [0, 0, 0], `filled in each round: ${filled.join(', ')}`);
  });

  test('gives back segments that a purge left behind when the process ended, but for those it will use', async () => {
    const lab = new LogLab();
    await lab.open();
    for (let index = 1; index <= 120; index += 1) {
      await lab.store.append([sampleEntry(1, index, 200)]);
    }
    const before = lab.segments.length;
    // What is removed behind the scenes does not come to it.
    await lab.store.purge(logId(1, 120));
    await lab.killAndOpen();
    const after = lab.segments.length;
    assert.ok(before > 6 && after <= 1 + PREALLOCATED_SEGMENTS_MAX, `${before} segments, then ${after}`);
  });

  test('reads only headers of the segments before the last one when it is opened', async () => {
    const lab = new LogLab();
    await lab.open();
    for (let index = 1; index <= 100; index += 1) {
      await lab.store.append([sampleEntry(1, index, 200)]);
    }
    await lab.store.close();
    lab.operations = [];
    await lab.open();
    const last = lab.segments.at(-1);
    const older = lab.operations.filter(({ type, path }) => type === 'read' && path !== last);
    assert.ok(older.length >= 5 && older.every(({ bytes }) => bytes === 64), JSON.stringify(older));
  });

  test('stops when the disk has no room for the next segment, and goes on when there is some again', async () => {
    const lab = new LogLab();
    await lab.open();
    await lab.store.append(sampleEntries(1, 1, 3, 200));
    lab.fileSystem.capacityBytes = lab.fileSystem.usedBytes;
    let last = 2;
    const failure = await (async () => {
      for (;;) {
        await lab.store.append([sampleEntry(1, last + 1, 200)]);
        last += 1;
      }
    })().catch((error: unknown) => error);
    assert.match(String(failure), /\/node\/log\/.*: can't write it: .*ENOSPC/);
    await assert.rejects(lab.store.saveHardState({ term: 1, votedFor: 1, promiseMs: 0, lostUpTo: null }), {
      code: 'STORAGE',
    });
    assert.deepEqual(
      lab.fileSystem.filePaths(),
      [...lab.segments, '/node/log/high-water'],
      'what was begun takes room',
    );
    await lab.store.close();
    // What is there fits: a full disk keeps no log from being opened.
    assert.deepEqual((await lab.open()).lastLogId, logId(1, last));
    assert.equal(await lab.store.freeBytes(), 0);
    assert.equal(await lab.store.usedBytes(), lab.fileSystem.usedBytes);
    await lab.store.close();
    lab.fileSystem.capacityBytes = Number.POSITIVE_INFINITY;
    await lab.open();
    await lab.store.append([sampleEntry(1, last + 1, 200)]);
    assert.deepEqual(await lab.readAll(), sampleEntries(1, 1, last + 2, 200));
  });

  test('goes on when a power cut left no more of the last file than what was written to it', async () => {
    const lab = new LogLab();
    await lab.open();
    await lab.store.append(sampleEntries(1, 1, 4, 200));
    const [path = ''] = lab.segments;
    const file = await lab.fileSystem.openForWriting(path);
    const bytes = await file.read(0, await file.sizeBytes());
    // The zeros behind a batch are part of its write.
    await file.truncate(bytes.findLastIndex((byte) => byte !== 0) + 1 + BATCH_HEADER_BYTES);
    const { warning, lastLogId } = await lab.killAndOpen();
    assert.deepEqual([warning, lastLogId], [undefined, logId(1, 3)]);
    await lab.store.append([sampleEntry(1, 4, 200)]);
    await lab.store.close();
    await lab.open();
    assert.deepEqual(await lab.readAll(), sampleEntries(1, 1, 5, 200));
  });

  test('has every name on the disk before it counts on it', async () => {
    for (let count = 1; count <= 40; count += 1) {
      const lab = new LogLab();
      await lab.open();
      for (let index = 1; index <= count; index += 1) {
        await lab.store.append([sampleEntry(1, index, 200)]);
      }
      // Nothing is left of what was not synced.
      lab.fileSystem = lab.fileSystem.crash();
      assert.deepEqual((await lab.open()).lastLogId, logId(1, count));
    }
  });

  test('writes again what a failed sync left in memory only, before it tells anybody of it', async () => {
    // From the first write of a new segment on, in steps: batch, next segment, its name, the note of its predecessor.
    for (let count = 0; count < 40; count += 1) {
      const lab = new LogLab();
      await lab.open();
      for (let index = 1; index <= count; index += 1) {
        await lab.store.append([sampleEntry(1, index, 200)]);
      }
      lab.isSyncFailing = true;
      await assert.rejects(lab.store.append([sampleEntry(1, count + 1, 200)]), { code: 'STORAGE' });
      const { lastLogId } = await lab.killAndOpen();
      assert.ok(lastLogId.index >= count);
      lab.fileSystem = lab.fileSystem.crash();
      assert.deepEqual((await lab.open()).lastLogId, lastLogId);
      assert.equal((await lab.readAll()).length, lastLogId.index);
    }
  });

  test('refuses options that make no sense', () => {
    assert.throws(() => new FileLogStore({ directory: DIRECTORY, segmentBytes: 100 }), RangeError);
    assert.throws(() => new FileLogStore({ directory: '' }), TypeError);
  });

  test('opens a segment again after a read failed to open it', async (t) => {
    const lab = new LogLab();
    await lab.open();
    await lab.store.append([sampleEntry(1, 1, 200)]);
    t.mock.method(lab.fileSystem, 'openForReading', () => Promise.reject(new Error('EMFILE')), { times: 1 });
    await assert.rejects(lab.readAll(), /EMFILE/);
    assert.equal((await lab.readAll()).length, 1);
  });

  test('makes another spare file when somebody has removed the one that there was', async () => {
    const lab = new LogLab();
    await lab.open();
    for (let index = 1; index <= 120; index += 1) {
      await lab.fileSystem.remove('/node/log/spare');
      await lab.store.append([sampleEntry(1, index, 200)]);
    }
    assert.ok(lab.segments.length > 3);
    assert.equal((await lab.killAndOpen()).lastLogId.index, 120);
  });
});
