import assert from 'node:assert/strict';
import { mkdirSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { temporaryDirectory } from '../../../../../test/support/temporary-directory.ts';
import { pathProblem } from '../../../src/adapters/system/typed-path.ts';
import { startNode } from '../../../src/index.ts';
import { startBackups } from '../../../src/offline/index.ts';

const UNEXPANDED = [`\${DISK}`, '$DISK', '$disk', 'node-$ID', '$(POD_NAME)', '%APPDATA%', '{{disk}}'];

test('a name with a variable or a comment is a mistake, unless it exists', (t) => {
  const root = temporaryDirectory(t);
  for (const name of [...UNEXPANDED, 'data # the disk']) {
    assert.match(String(pathProblem(join(root, name, 'ledger'))), /has a (variable|comment) that was not/, name);
    mkdirSync(join(root, name), { recursive: true });
    assert.equal(pathProblem(join(root, name, 'ledger')), null, name);
  }
  for (const name of ['C$', 'costs in $', '$5', 'node#1', '%C3%A9', '100%', 'a~b', '127.0.0.1:9000']) {
    assert.equal(pathProblem(name), null, name);
  }
});

test('a colon begins a URL only after the scheme of a database, or before a slash', () => {
  const times = ['orders-2027-01-09T02:30:00+00:00', 'orders-02:30/full', 'Sat.02:30', 'nightly:orders'];
  for (const path of [...times, 'localhost:9000', 'node-1.internal:9000/data', './file:a']) {
    assert.equal(pathProblem(path), null, path);
  }
  const ofDatabases = [
    'file:a.db',
    'FILE:./a.db',
    'sqlite:a.db',
    'sqlite3:a.db',
    'sqlite::memory:',
    'jdbc:sqlite:a.db',
  ];
  for (const path of [...ofDatabases, 'https://host/a', 'gs://bucket', 'libsql://host', 'host:/backups']) {
    assert.match(String(pathProblem(path)), /begins like a URL/, path);
  }
});

test('neither a node nor its backups create such a path', async (t) => {
  const root = temporaryDirectory(t);
  const folder = join(root, '$DISK', 'ledger');
  const address = '127.0.0.1:1';
  const options = { id: 1, address, peers: [address], initialState: () => ({}), apply: () => null };
  await assert.rejects(startNode({ ...options, directory: folder }), /not expanded/);
  await assert.rejects(startNode({ ...options, directory: '~/ledger' }), /begins with ~/);
  assert.throws(() => startBackups(Object({}), { folder, keepCount: 1 }), /not expanded/);
  assert.deepEqual(readdirSync(root), []);
});
