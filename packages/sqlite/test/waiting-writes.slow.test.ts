import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';

const PROGRAM = fileURLToPath(new URL('./support/flooding-process.ts', import.meta.url));

test('200 MB of writes that wait for a transaction are applied or refused, with a heap of 128 MiB', async (t) => {
  const [address = ''] = await freeAddresses(1);
  const flags = ['--conditions=zlayer-source', '--max-old-space-size=128'];
  const { stdout } = await promisify(execFile)(process.execPath, [...flags, PROGRAM, address, temporaryDirectory()], {
    signal: t.signal,
  });
  const lines = ['small', 'run', 'exec', 'script', 'batch'].map(
    (name) => `${name}: OK,BUSY; other OK; 0 unacknowledged`,
  );
  assert.deepEqual(stdout.trim().split('\n'), lines);
});
