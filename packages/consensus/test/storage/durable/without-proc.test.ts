import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lockDirectory } from '../../../src/system/directory-lock.ts';
import { canMount, runLogProcess, temporaryDirectory } from './run-log-process.ts';

if (canMount()) {
  test('a process without /proc, as in a chroot, is kept out of a log that is in use, and opens a free one', async (t) => {
    const directory = temporaryDirectory(t);
    const start = { before: 'mount -t tmpfs tmpfs /proc', mayMount: true };
    const lock = await lockDirectory(directory);
    const refused = await runLogProcess({ type: 'read', directory }, start);
    await lock.release();
    assert.match(refused.report?.message ?? refused.stderr, /is in use by another process/);
    const { report } = await runLogProcess({ type: 'read', directory }, start);
    assert.equal(report?.code, null, report?.message);
  });
}
