import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { lockDirectory } from '../../../packages/consensus/src/adapters/system/directory-lock.ts';
import {
  canMount,
  runLogProcess,
  temporaryDirectory,
} from '../../../packages/consensus/test/adapters/storage/durable/run-log-process.ts';

describe('in a mount namespace', { skip: !canMount() && 'needs permission to mount file systems' }, () => {
  test('respects and acquires the directory lock without /proc, as in a chroot', async (t) => {
    const directory = temporaryDirectory(t);
    const start = { before: 'mount -t tmpfs tmpfs /proc', mayMount: true };
    const lock = await lockDirectory(directory);
    const rejected = await runLogProcess({ type: 'read', directory }, start);
    await lock.release();
    assert.match(rejected.report?.message ?? rejected.stderr, /is in use by another process/);
    const { report } = await runLogProcess({ type: 'read', directory }, start);
    assert.equal(report?.code, null, report?.message);
  });
});
