/** What a log makes of files that are not as it left them. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { sampleEntries, sampleEntry } from '../../../../testing/src/conformance/sample-entries.ts';
import { logId } from '../../../src/core/ids.ts';
import { LogLab } from './log-lab.ts';
import { framesOf } from './segment-file.ts';

/** A log of entries 1 to `count` over several segments, one batch for each. */
async function filled(count: number): Promise<LogLab> {
  const lab = new LogLab();
  await lab.open();
  for (let index = 1; index <= count; index += 1) {
    await lab.store.append([sampleEntry(1, index, 200)]);
  }
  return lab;
}

function flip(lab: LogLab, path: string, index: number): void {
  const frame = framesOf(lab.fileSystem.fileBytes(path)).find((each) => each.type === 'entry' && each.index === index);
  assert.ok(frame !== undefined, `entry ${index} is not in ${path}`);
  lab.fileSystem.flipBit(path, 8 * (frame.end - 1));
}

describe('a log in files', () => {
  test('whose last write was torn is cut there, and says so once', async () => {
    const lab = await filled(5);
    const [path = ''] = lab.segments;
    lab.fileSystem = lab.fileSystem.kill();
    flip(lab, path, 5);
    const { lastLogId, warning = '' } = await lab.open();
    assert.deepEqual(lastLogId, logId(1, 4));
    assert.match(warning, /^\/node\/log\/0000000001\.log: the last write, at byte \d+, is incomplete or corrupt/);
    assert.deepEqual(
      [await lab.killAndOpen()].map(({ lastLogId: last, warning: more }) => [last, more]),
      [[logId(1, 4), undefined]],
    );
    await lab.store.append([sampleEntry(1, 5, 10)]);
    assert.deepEqual((await lab.killAndOpen()).lastLogId, logId(1, 5));
  });

  test('refuses its last file when somebody cut it short, wherever that was', async () => {
    const lab = await filled(5);
    const [path = ''] = lab.segments;
    const bytes = lab.fileSystem.fileBytes(path);
    const [last, end] = [4, 5].map((index) => framesOf(bytes).find((frame) => frame.index === index)?.end ?? 0);
    for (const size of [0, 30, last ?? 0, (last ?? 0) + 40, (end ?? 0) - 1, end ?? 0]) {
      lab.fileSystem = lab.fileSystem.kill();
      await lab.put(path, bytes.subarray(0, size));
      await assert.rejects(lab.open(), { code: 'CORRUPTION', message: /0000000001\.log: it was cut short: it has / });
    }
  });

  test('refuses damage before its last write, and names file, byte and entry', async () => {
    const lab = await filled(5);
    const [path = ''] = lab.segments;
    lab.fileSystem = lab.fileSystem.kill();
    flip(lab, path, 4);
    await assert.rejects(lab.open(), {
      code: 'CORRUPTION',
      message:
        /^\/node\/log\/0000000001\.log: what was written at byte \d+, behind entry 3, is damaged or missing, and entry 4/,
    });
  });

  test('refuses damage to the index in its last segment, and does not blame its first entry', async () => {
    const lab = await filled(40);
    const path = lab.segments.at(-1) ?? '';
    lab.fileSystem = lab.fileSystem.kill();
    lab.fileSystem.flipBit(path, 8 * 100);
    await assert.rejects(lab.open(), {
      code: 'CORRUPTION',
      message: /[2-9]\.log: what was written at byte 64, the index of the log, is damaged or missing; /,
    });
  });

  test('does not take several damaged writes at its end for one that was torn', async () => {
    const lab = await filled(5);
    const [path = ''] = lab.segments;
    lab.fileSystem = lab.fileSystem.kill();
    flip(lab, path, 5);
    flip(lab, path, 4);
    await assert.rejects(lab.open(), { code: 'CORRUPTION', message: /behind entry 3, is damaged or missing/ });
  });

  test('keeps its own segments when later ones of another log are put beside them, and names both', async () => {
    const [lab, other] = [await filled(5), new LogLab()];
    await lab.store.close();
    await other.open(1, 'another instance');
    for (let index = 1; index <= 60; index += 1) {
      await other.store.append([sampleEntry(1, index, 200)]);
    }
    await other.store.purge(logId(1, 59));
    await other.store.close();
    const stray = other.segments.at(-1) ?? '';
    await lab.put(stray, other.fileSystem.fileBytes(stray));
    await assert.rejects(lab.open(), /0000000001\.log: it belongs to another log than .*, which ends in 0+\d\.log/);
    await lab.fileSystem.remove(stray);
    assert.deepEqual((await lab.open()).lastLogId, logId(1, 5));
  });

  test('refuses an entry in an older segment that is damaged when it is read, and reads the others', async () => {
    const lab = await filled(60);
    const [, path = ''] = lab.segments;
    const index = framesOf(lab.fileSystem.fileBytes(path)).find(({ type }) => type === 'entry')?.index ?? 0;
    const frame = framesOf(lab.fileSystem.fileBytes(path)).find((each) => each.index === index + 1);
    await lab.store.close();
    flip(lab, path, index + 1);
    await lab.open();
    assert.deepEqual(await lab.store.read(index, index + 1, 0), [sampleEntry(1, index, 200)]);
    await assert.rejects(lab.store.read(index, index + 3, 10_000), {
      code: 'CORRUPTION',
      message: new RegExp(`^${path}: entry ${index + 1}, at byte ${frame?.start}, is damaged; `),
    });
  });

  test('refuses to open without a segment, wherever that was, and says what is lost', async () => {
    for (const [position, lost] of [
      [1, /0000000002\.log is missing, and entry \d+ and some after it with it: put it back/],
      [-1, /\d+\.log is missing, and the end of the log with it: put it back/],
    ] as const) {
      const lab = await filled(60);
      await lab.store.close();
      await lab.fileSystem.remove(lab.segments.at(position) ?? '');
      await assert.rejects(lab.open(), { code: 'CORRUPTION', message: lost });
    }
  });

  test('tells a segment under a wrong name from one of another log', async () => {
    const [lab, other] = [await filled(60), new LogLab()];
    await lab.store.close();
    const [first = '', second = ''] = lab.segments;
    const secondBytes = lab.fileSystem.fileBytes(second);
    await lab.put(second, lab.fileSystem.fileBytes(first));
    await assert.rejects(lab.open(), { code: 'CORRUPTION', message: /it is segment 1 under the name of another/ });
    await lab.put(second, secondBytes);
    await other.open(2);
    await other.store.close();
    await lab.put(first, other.fileSystem.fileBytes(first));
    await assert.rejects(lab.open(), { code: 'CORRUPTION', message: /it belongs to another log than that of node 1/ });
  });

  test('refuses what is no segment, and one of a version that it does not know', async () => {
    const lab = await filled(2);
    await lab.store.close();
    const [path = ''] = lab.segments;
    const bytes = lab.fileSystem.fileBytes(path);
    for (const [position, message] of [
      [0, /it does not begin as a segment of a log does/],
      [12, /format version 0, but this release reads only version 1/],
      [16, /the checksum of its header is/],
      [36, /the checksum of its successor is/],
    ] as const) {
      const changed = bytes.slice();
      changed[position] = (changed[position] ?? 0) ^ 1;
      await lab.put(path, changed);
      await assert.rejects(lab.open(), { code: 'CORRUPTION', message });
    }
  });

  test('goes on when a write failed in the middle of the link to the next segment, and completes that', async () => {
    for (let doneBytes = 1; doneBytes <= 4; doneBytes += 1) {
      const lab = await filled(20);
      const [path = '', last = ''] = lab.segments.slice(-2);
      const whole = lab.fileSystem.fileBytes(path);
      const torn = whole.slice().fill(0, 36 + doneBytes, 48);
      await lab.put(path, torn);
      assert.deepEqual((await lab.killAndOpen()).lastLogId, logId(1, 20));
      assert.deepEqual(lab.fileSystem.fileBytes(path), whole);
      await lab.put(path, torn);
      await lab.fileSystem.remove(last);
      await assert.rejects(lab.killAndOpen(), { code: 'CORRUPTION', message: /is missing, and the end of the log/ });
    }
  });

  test('takes nothing from the past of a segment that is used again', async () => {
    const lab = await filled(40);
    const term = 7;
    await lab.store.purge(logId(1, 40));
    await lab.store.append(sampleEntries(term, 41, 50, 200));
    let reused = 0;
    for (let index = 50; index < 90; index += 1) {
      await lab.store.append([sampleEntry(term, index, 200)]);
      const { lastLogId, warning } = await lab.killAndOpen();
      assert.deepEqual([lastLogId, warning], [logId(term, index), undefined]);
      const bytes = lab.fileSystem.fileBytes(lab.segments.at(-1) ?? '');
      const end = framesOf(bytes).at(-1)?.end ?? 0;
      reused += bytes.subarray(end).some((byte) => byte !== 0) ? 1 : 0;
    }
    assert.ok(reused > 5, `only ${reused} times something lay behind the end`);
  });
});
