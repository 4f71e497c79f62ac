import assert from 'node:assert/strict';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import type { LogTask } from '../../../packages/consensus/test/adapters/storage/durable/log-process.ts';
import {
  canMount,
  type LogProcessEnd,
  type LogProcessStart,
  runLogProcess,
  temporaryDirectory,
} from '../../../packages/consensus/test/adapters/storage/durable/run-log-process.ts';

/** Asserts a clean exit with a `STORAGE` error that matches `message`, and no unhandled rejection. */
function assertStorageError({ report, signal, exitCode, stderr }: LogProcessEnd, message: RegExp): void {
  assert.deepEqual([signal, exitCode], [null, 0], stderr);
  assert.equal(report?.code, 'STORAGE');
  assert.match(report.message, message);
  assert.equal(report.unhandledRejections, 0);
}

function assertNothingLost({ report }: LogProcessEnd): void {
  const { acknowledged = 0, found = 0 } = report ?? {};
  assert.ok(acknowledged > 0, 'no append was acknowledged before the failure');
  assert.ok(found >= acknowledged, `${acknowledged} acknowledged, ${found} found`);
}

/** Mounts a small tmpfs that only the child process sees, and fills part of it with a ballast file. */
function onSmallDisk(t: TestContext, size: string, dd: string): { task: LogTask; start: LogProcessStart } {
  const disk = join(temporaryDirectory(t), 'disk');
  mkdirSync(disk);
  const ballast = join(disk, 'ballast');
  const before = `mount -t tmpfs -o size=${size} tmpfs '${disk}' && (dd if=/dev/zero of='${ballast}' ${dd} 2>/dev/null; true)`;
  return { task: { type: 'fill', directory: join(disk, 'log'), ballast }, start: { before, mayMount: true } };
}

test('fails writes at the file size limit and keeps every acknowledged entry', async (t) => {
  const directory = join(temporaryDirectory(t), 'log');
  const end = await runLogProcess({ type: 'fill', directory }, { before: 'ulimit -f 4096' });
  assertStorageError(end, /cannot write it: .*EFBIG\): raise the file size limit/);
  assertNothingLost(end);
});

describe('in a mount namespace', { skip: !canMount() && 'needs permission to mount file systems' }, () => {
  test('fails writes on a full disk and keeps every acknowledged entry', async (t) => {
    const { task, start } = onSmallDisk(t, '8m', 'bs=1M count=2');
    const end = await runLogProcess(task, start);
    assertStorageError(end, /cannot write it: the disk is full \(ENOSPC\): free up disk space/);
    assertNothingLost(end);
  });

  test('fails to open a log on a disk that is already full', async (t) => {
    const { task, start } = onSmallDisk(t, '4m', 'bs=1k');
    assertStorageError(await runLogProcess(task, start), /the disk is full \(ENOSPC\): free up disk space/);
  });
});
