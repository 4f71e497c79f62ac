/**
 * A tenant's database is opened and closed at every wake, so a closed connection must leave nothing behind.
 * These tests count the objects and files of the process, so they cannot share it with the fast tests.
 */
import assert from 'node:assert/strict';
import { readdirSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { queryObjects } from 'node:v8';
import { ReadTransaction } from '../src/file/connections.ts';
import { ReplicaFile } from '../src/file/replica-file.ts';
import { ChangeCounters } from '../src/sql/change-counters.ts';
import { Connection } from '../src/sql/connection.ts';
import { sql } from '../src/sql/sql.ts';
import { newPath, openReplica } from './support/replica.ts';

test('closed connections are garbage collected', async (t) => {
  (() => {
    const { file } = openReplica(t);
    const reader = file.openReader(() => undefined);
    Connection.of(reader.database).get(sql`SELECT 1`);
    file.connection.get(sql`SELECT 1`);
    reader.close();
    file.close();
  })();
  await setImmediate();
  // Each connection has one.
  assert.equal(queryObjects(ChangeCounters, { format: 'count' }), 0);
});

test('a file that SQLite cannot read is not left open', { skip: process.platform !== 'linux' }, (t) => {
  const path = newPath(t);
  writeFileSync(path, 'not a database'.repeat(1000));
  const before = readdirSync('/proc/self/fd').length;
  assert.throws(() => new ReadTransaction(path, 0, {}), /not a database/);
  assert.throws(() => ReplicaFile.open(path), /not a database/);
  assert.ok(readdirSync('/proc/self/fd').length <= before);
});
