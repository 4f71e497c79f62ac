import assert from 'node:assert/strict';
import fileSystem from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { test } from 'node:test';
import { FileLogStore } from '../../../../src/adapters/storage/index.ts';
import { LOG_OPTIONS } from './log-process.ts';
import { temporaryDirectory } from './run-log-process.ts';

/** File system types as reported by `statfs`, with their names. */
const NETWORK_TYPES = [
  [0x6969, 'NFS'],
  [0xff53_4d42, 'CIFS'],
  // The same type, as reported by a system that uses signed integers.
  [0xff53_4d42 | 0, 'CIFS'],
  [0x0102_1997, '9P'],
] as const;

for (const [type, name] of NETWORK_TYPES) {
  test(`rejects a log on a network file system (${name}, ${type})`, async (t) => {
    const directory = join(temporaryDirectory(t), 'log');
    const { statfs } = fileSystem;
    t.mock.method(fileSystem, 'statfs', async (path: string) => ({ ...(await statfs(path)), type }));
    syncBuiltinESMExports();
    t.after(() => {
      t.mock.restoreAll();
      syncBuiltinESMExports();
    });
    await assert.rejects(new FileLogStore({ directory }).open(LOG_OPTIONS), {
      code: 'STORAGE',
      message: `${directory} is on a network file system (${name}), where locks and memory maps are unreliable; use a local disk`,
    });
  });
}
