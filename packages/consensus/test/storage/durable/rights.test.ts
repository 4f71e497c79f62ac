import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { FileLogStore } from '../../../src/storage/wal/index.ts';
import { segmentName } from '../../../src/storage/wal/log-format.ts';
import { faultEntries, LOG_OPTIONS } from './log-process.ts';
import { runLogProcess, temporaryDirectory } from './run-log-process.ts';

test('a directory that can not be written is refused, with a way out', async (t) => {
  const directory = join(temporaryDirectory(t), 'log');
  mkdirSync(directory);
  chmodSync(directory, 0o555);
  const { report, stderr } = await runLogProcess({ type: 'read', directory, isUnprivileged: true });
  assert.equal(report?.code, 'STORAGE', stderr);
  assert.ok(report.message.includes(directory), report.message);
  assert.match(report.message, /give the process the right to write there \(EACCES\)/);
});

test('a log whose files can not be written is refused, and left as it is', async (t) => {
  const directory = join(temporaryDirectory(t), 'log');
  const store = new FileLogStore({ directory });
  await store.open(LOG_OPTIONS);
  await store.append(faultEntries(1, 5));
  await store.close();
  const segment = join(directory, segmentName(1));
  chmodSync(segment, 0o444);
  chmodSync(directory, 0o777);
  const { report, stderr } = await runLogProcess({ type: 'read', directory, isUnprivileged: true });
  assert.equal(report?.code, 'STORAGE', stderr);
  assert.ok(report.message.includes(directory), report.message);
  assert.match(report.message, /give the process the right to write there \(EACCES\)/);
  chmodSync(directory, 0o755);
  chmodSync(segment, 0o644);
  const again = await runLogProcess({ type: 'read', directory });
  assert.deepEqual([again.report?.code, again.report?.found], [null, 4]);
});

test('a lock that another user has left is no sign of a process', {
  skip: process.getuid?.() !== 0,
}, async (t) => {
  const directory = join(temporaryDirectory(t), 'log');
  const holder = fork(new URL('../../system/hold-lock.ts', import.meta.url), [directory], {
    execArgv: process.execArgv,
  });
  await once(holder, 'message');
  holder.kill('SIGKILL');
  await once(holder, 'exit');
  chmodSync(directory, 0o777);
  const { report } = await runLogProcess({ type: 'read', directory, isUnprivileged: true });
  assert.match(report?.message ?? '', /can't lock the directory: give the process the right to write there \(EACCES\)/);
});
