import assert from 'node:assert/strict';
import { chmodSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { FileLogStore } from '../../../packages/consensus/src/adapters/storage/index.ts';
import { segmentName } from '../../../packages/consensus/src/adapters/storage/wal/log-format.ts';
import { faultEntries, LOG_OPTIONS } from '../../../packages/consensus/test/adapters/storage/durable/log-process.ts';
import {
  runLogProcess,
  temporaryDirectory,
} from '../../../packages/consensus/test/adapters/storage/durable/run-log-process.ts';
import { NodeProcess } from '../../support/node-process.ts';

test('rejects a read-only directory and suggests a remedy', async (t) => {
  const directory = join(temporaryDirectory(t), 'log');
  mkdirSync(directory);
  chmodSync(directory, 0o555);
  const { report, stderr } = await runLogProcess({ type: 'read', directory, isUnprivileged: true });
  assert.equal(report?.code, 'STORAGE', stderr);
  assert.ok(report.message.includes(directory), report.message);
  assert.match(report.message, /permission denied \(EACCES\): grant the process write access/);
});

test('rejects a log with read-only files and leaves it intact', async (t) => {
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
  assert.match(report.message, /permission denied \(EACCES\): grant the process write access/);
  chmodSync(directory, 0o755);
  chmodSync(segment, 0o644);
  const again = await runLogProcess({ type: 'read', directory });
  assert.deepEqual([again.report?.code, again.report?.found], [null, 4]);
});

test('reports a permission error, not a running process, for a stale lock of another user', {
  skip: process.getuid?.() !== 0,
}, async (t) => {
  const directory = join(temporaryDirectory(t), 'log');
  const holder = new NodeProcess(t, [
    new URL('../../../packages/consensus/test/adapters/system/hold-lock.ts', import.meta.url),
    directory,
  ]);
  await holder.nextMessage();
  await holder.kill();
  chmodSync(directory, 0o777);
  const { report } = await runLogProcess({ type: 'read', directory, isUnprivileged: true });
  assert.match(
    report?.message ?? '',
    /cannot lock the directory: permission denied \(EACCES\): grant the process write access/,
  );
});
