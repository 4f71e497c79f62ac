/** What differs on Windows and macOS, as far as another platform can show it. */
import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { restoreFile } from '../src/cli/offline/backup-restore.ts';
import { openDatabase } from '../src/open-database.ts';
import { SqliteStateMachine } from '../src/replica/state-machine/sqlite-state-machine.ts';
import { connect } from '../src/sql/user-code.ts';

test('names the alternative to Windows before it writes any file', async (t) => {
  const directory = temporaryDirectory();
  const { platform } = process;
  Object.defineProperty(process, 'platform', { value: 'win32' });
  t.after(() => {
    Object.defineProperty(process, 'platform', { value: platform });
  });
  const expected = { code: 'UNSUPPORTED', message: /use a container, or WSL/ };
  const address = '127.0.0.1:1';
  await assert.rejects(
    openDatabase({ id: 1, address, peers: [address], directory, remote: { address: '127.0.0.1:2' } }),
    expected,
  );
  await assert.rejects(restoreFile('backup.db', directory), expected);
  assert.throws(() => new SqliteStateMachine(join(directory, 'tenant')), expected);
  assert.deepEqual(readdirSync(directory), []);
});

test('opens connections whose checkpoints flush the drive on macOS', (t) => {
  const database = connect(':memory:', {});
  t.after(() => database.close());
  assert.equal(database.prepare('PRAGMA fullfsync').get()?.['fullfsync'], 1);
});
