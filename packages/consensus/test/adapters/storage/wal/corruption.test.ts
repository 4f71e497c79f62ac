/** Recovery of a log with corrupt, truncated, missing or foreign segments. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { sampleEntries, sampleEntry } from '../../../../../testing/src/conformance/sample-entries.ts';
import { logId } from '../../../../src/core/ids.ts';
import { LogFixture } from './log-fixture.ts';
import { framesOf } from './segment-file.ts';

/** A log with entries 1 to `count`, one batch each. */
async function filled(count: number): Promise<LogFixture> {
  const fixture = new LogFixture();
  await fixture.open();
  for (let index = 1; index <= count; index += 1) {
    await fixture.store.append([sampleEntry(1, index, 200)]);
  }
  return fixture;
}

function flip(fixture: LogFixture, path: string, index: number): void {
  const frame = framesOf(fixture.fileSystem.fileBytes(path)).find(
    (each) => each.type === 'entry' && each.index === index,
  );
  assert.ok(frame !== undefined, `entry ${index} is not in ${path}`);
  fixture.fileSystem.flipBit(path, 8 * (frame.end - 1));
}

describe('FileLogStore', () => {
  test('discards a torn last write and warns only once', async () => {
    const fixture = await filled(5);
    const [path = ''] = fixture.segments;
    fixture.fileSystem = fixture.fileSystem.kill();
    flip(fixture, path, 5);
    const { lastLogId, warning = '' } = await fixture.open();
    assert.deepEqual(lastLogId, logId(1, 4));
    assert.match(warning, /^\/node\/log\/0000000001\.log: the last write, at byte \d+, is incomplete or corrupt/);
    assert.deepEqual(
      [await fixture.killAndOpen()].map(({ lastLogId: last, warning: more }) => [last, more]),
      [[logId(1, 4), undefined]],
    );
    await fixture.store.append([sampleEntry(1, 5, 10)]);
    assert.deepEqual((await fixture.killAndOpen()).lastLogId, logId(1, 5));
  });

  test('rejects a last segment that was truncated, at any offset', async () => {
    const fixture = await filled(5);
    const [path = ''] = fixture.segments;
    const bytes = fixture.fileSystem.fileBytes(path);
    const [last, end] = [4, 5].map((index) => framesOf(bytes).find((frame) => frame.index === index)?.end ?? 0);
    for (const size of [0, 30, last ?? 0, (last ?? 0) + 40, (end ?? 0) - 1, end ?? 0]) {
      fixture.fileSystem = fixture.fileSystem.kill();
      await fixture.put(path, bytes.subarray(0, size));
      await assert.rejects(fixture.open(), {
        code: 'CORRUPTION',
        message: /0000000001\.log: the file is truncated: it has /,
      });
    }
  });

  test('rejects corruption before the last write, and names the file, offset and entry', async () => {
    const fixture = await filled(5);
    const [path = ''] = fixture.segments;
    fixture.fileSystem = fixture.fileSystem.kill();
    flip(fixture, path, 4);
    await assert.rejects(fixture.open(), {
      code: 'CORRUPTION',
      message:
        /^\/node\/log\/0000000001\.log: the batch at byte \d+, after entry 3, is corrupt or missing, and entry 4/,
    });
  });

  test('reports a corrupt index in the last segment as such, and not as a lost entry', async () => {
    const fixture = await filled(40);
    const path = fixture.segments.at(-1) ?? '';
    fixture.fileSystem = fixture.fileSystem.kill();
    fixture.fileSystem.flipBit(path, 8 * 100);
    await assert.rejects(fixture.open(), {
      code: 'CORRUPTION',
      message: /[2-9]\.log: the index of the log, at byte 64, is corrupt or missing; /,
    });
  });

  test('does not mistake several corrupt writes at the end for one torn write', async () => {
    const fixture = await filled(5);
    const [path = ''] = fixture.segments;
    fixture.fileSystem = fixture.fileSystem.kill();
    flip(fixture, path, 5);
    flip(fixture, path, 4);
    await assert.rejects(fixture.open(), { code: 'CORRUPTION', message: /after entry 3, is corrupt or missing/ });
  });

  test('keeps its own segments when newer segments of another log appear, and names both', async (t) => {
    const [fixture, other] = [await filled(5), new LogFixture()];
    await fixture.store.close();
    await other.open(1, 'another instance');
    for (let index = 1; index <= 60; index += 1) {
      await other.store.append([sampleEntry(1, index, 200)]);
    }
    await other.store.purge(logId(1, 59));
    await other.store.close();
    const stray = other.segments.at(-1) ?? '';
    await fixture.put(stray, other.fileSystem.fileBytes(stray));
    await assert.rejects(fixture.open(), /0000000001\.log: the segment does not belong to .*, which ends in 0+\d\.log/);
    // It must also keep them if it cannot read whose they are.
    const { fileSystem } = fixture;
    const { openForReading } = fileSystem;
    const { mock } = t.mock.method(fileSystem, 'openForReading', (path: string) =>
      path.endsWith('0000000001.log') ? Promise.reject(new Error('EIO')) : openForReading.call(fileSystem, path),
    );
    await assert.rejects(fixture.open(), { code: 'STORAGE', message: /EIO/ });
    mock.restore();
    await fixture.fileSystem.remove(stray);
    assert.deepEqual((await fixture.open()).lastLogId, logId(1, 5));
  });

  test('fails to read a corrupt entry in an older segment, but reads the others', async () => {
    const fixture = await filled(60);
    const [, path = ''] = fixture.segments;
    const index = framesOf(fixture.fileSystem.fileBytes(path)).find(({ type }) => type === 'entry')?.index ?? 0;
    const frame = framesOf(fixture.fileSystem.fileBytes(path)).find((each) => each.index === index + 1);
    await fixture.store.close();
    flip(fixture, path, index + 1);
    await fixture.open();
    assert.deepEqual(await fixture.store.read(index, index + 1, 0), [sampleEntry(1, index, 200)]);
    await assert.rejects(fixture.store.read(index, index + 3, 10_000), {
      code: 'CORRUPTION',
      message: new RegExp(`^${path}: entry ${index + 1}, at byte ${frame?.start}, is corrupt; `),
    });
  });

  test('fails to open when any segment is missing, and reports what is lost', async () => {
    for (const [position, lost] of [
      [1, /0000000002\.log is missing \(it contained the entries from \d+ on\): put it back/],
      [-1, /\d+\.log is missing \(it contained the end of the log\): put it back/],
    ] as const) {
      const fixture = await filled(60);
      await fixture.store.close();
      await fixture.fileSystem.remove(fixture.segments.at(position) ?? '');
      await assert.rejects(fixture.open(), { code: 'CORRUPTION', message: lost });
    }
  });

  test('distinguishes a misnamed segment from a segment of another log', async () => {
    const [fixture, other] = [await filled(60), new LogFixture()];
    await fixture.store.close();
    const [first = '', second = ''] = fixture.segments;
    const secondBytes = fixture.fileSystem.fileBytes(second);
    await fixture.put(second, fixture.fileSystem.fileBytes(first));
    await assert.rejects(fixture.open(), { code: 'CORRUPTION', message: /the file contains segment 1/ });
    await fixture.put(second, secondBytes);
    await other.open(2);
    await other.store.close();
    await fixture.put(first, other.fileSystem.fileBytes(first));
    await assert.rejects(fixture.open(), { code: 'CORRUPTION', message: /does not belong to the log of node 1/ });
  });

  test('rejects a segment with a wrong magic number, version or header checksum', async () => {
    const fixture = await filled(2);
    await fixture.store.close();
    const [path = ''] = fixture.segments;
    const bytes = fixture.fileSystem.fileBytes(path);
    for (const [position, message] of [
      [0, /not a log segment/],
      [12, /format version 0, but this release reads only version 1/],
      [16, /header checksum is/],
      [36, /successor checksum is/],
    ] as const) {
      const changed = bytes.slice();
      changed[position] = (changed[position] ?? 0) ^ 1;
      await fixture.put(path, changed);
      await assert.rejects(fixture.open(), { code: 'CORRUPTION', message });
    }
  });

  test('recovers from a torn link to the next segment, and repairs the link', async () => {
    for (let doneBytes = 1; doneBytes <= 4; doneBytes += 1) {
      const fixture = await filled(20);
      const [path = '', last = ''] = fixture.segments.slice(-2);
      const intact = fixture.fileSystem.fileBytes(path);
      const torn = intact.slice().fill(0, 36 + doneBytes, 48);
      await fixture.put(path, torn);
      assert.deepEqual((await fixture.killAndOpen()).lastLogId, logId(1, 20));
      assert.deepEqual(fixture.fileSystem.fileBytes(path), intact);
      await fixture.put(path, torn);
      await fixture.fileSystem.remove(last);
      await assert.rejects(fixture.killAndOpen(), {
        code: 'CORRUPTION',
        message: /is missing \(it contained the end of the log/,
      });
    }
  });

  test('ignores stale batches in a recycled segment', async () => {
    const fixture = await filled(40);
    const term = 7;
    await fixture.store.purge(logId(1, 40));
    await fixture.store.append(sampleEntries(term, 41, 50, 200));
    let reused = 0;
    for (let index = 50; index < 90; index += 1) {
      await fixture.store.append([sampleEntry(term, index, 200)]);
      const { lastLogId, warning } = await fixture.killAndOpen();
      assert.deepEqual([lastLogId, warning], [logId(term, index), undefined]);
      const bytes = fixture.fileSystem.fileBytes(fixture.segments.at(-1) ?? '');
      const end = framesOf(bytes).at(-1)?.end ?? 0;
      reused += bytes.subarray(end).some((byte) => byte !== 0) ? 1 : 0;
    }
    assert.ok(reused > 5, `stale data followed the end of the log only ${reused} times`);
  });
});
