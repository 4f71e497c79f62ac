import assert from 'node:assert/strict';
import { test } from 'node:test';
import knex from 'knex';
import { knexConfig } from '../../src/orm/knex.ts';
import { openAlone } from '../support/databases.ts';

const READONLY = { code: 'SQLITE_READONLY' };
const FILE = { filename: 'unused' };
const CONNECTIONS = {
  'options.readonly': { ...FILE, options: { readonly: true } },
  OPEN_READONLY: { ...FILE, flags: ['OPEN_READONLY'] },
  'a function that returns options.readonly': async () => ({ ...FILE, options: { readonly: true } }),
};

for (const [name, connection] of Object.entries(CONNECTIONS)) {
  test(`a Knex instance with ${name} reads, and cannot write`, async (t) => {
    const database = await openAlone(t);
    const config = knexConfig(database);
    const reader = knex({ ...config, connection });
    const writer = knex({ ...config, connection: { ...FILE, options: { readonly: false } } });
    t.after(() => Promise.all([reader.destroy(), writer.destroy()]));
    await writer('item').insert({ text: 'a' });
    const writes = [
      () => reader('item').delete(),
      () => reader.raw('WITH one AS (SELECT 1) DELETE FROM item'),
      () => reader.schema.dropTable('item'),
      () => reader.transaction(async (trx) => await trx('item').delete()),
      () => reader.transaction((trx) => trx.transaction(async (nested) => await nested('item').delete())),
      () => reader.transaction(async (trx) => await trx('item').delete(), { enforceForeignCheck: false }),
    ];
    for (const write of writes) {
      await assert.rejects(write(), READONLY);
    }
    const raw = await reader.client.acquireConnection();
    try {
      raw.prepare('PRAGMA journal_mode = WAL').run();
      assert.throws(() => raw.prepare('DELETE FROM item').run(), /cannot write/);
      assert.match(String(await new Promise((resolve) => raw.run('DELETE FROM item', resolve))), /cannot write/);
    } finally {
      await reader.client.releaseConnection(raw);
    }
    assert.deepEqual(await reader('item').pluck('text'), ['a']);
    assert.deepEqual(await reader.transaction(async (trx) => await trx('item').pluck('text')), ['a']);
  });
}
