import assert from 'node:assert/strict';
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { test } from 'node:test';
import { WITHOUT_PRLIMIT, withoutDescriptors } from '../../../test/support/descriptors.ts';
import { sql } from '../src/index.ts';
import { IN_THIS_THREAD, newCluster, openAlone } from './support/databases.ts';
import { newPath } from './support/replica.ts';

test('a backup succeeds if the descriptors run out at its rename', async (t) => {
  const [database, path] = [await openAlone(t), newPath(t)];
  const { renameSync } = fs;
  t.mock.method(fs, 'renameSync', (from: string, to: string) => {
    renameSync(from, to);
    t.mock.method(fs, 'openSync', () => {
      throw Object.assign(new Error('too many open files'), { code: 'EMFILE' });
    });
    syncBuiltinESMExports();
  });
  syncBuiltinESMExports();
  await assert.doesNotReject(
    database.backup(path).finally(() => {
      t.mock.restoreAll();
      syncBuiltinESMExports();
    }),
  );
});

test('a timeout names a lack of descriptors, and only then', { skip: WITHOUT_PRLIMIT }, async (t) => {
  const open = await newCluster(t, 2, IN_THIS_THREAD);
  const [database, other] = await Promise.all([open(1), open(2)]);
  const limit = { timeoutMs: 200 };
  await other.close();
  const failures = async (): Promise<boolean[]> => {
    const calls = [database.run(sql`CREATE TABLE item (a)`, limit), database.read(() => null, limit)];
    const errors = await Promise.all(calls.map((call) => call.then(() => assert.fail('no majority'), String)));
    return errors.map((text) => text.includes('too many files open'));
  };
  assert.deepEqual(await withoutDescriptors(failures), [true, true]);
  assert.deepEqual(await failures(), [false, false]);
});
