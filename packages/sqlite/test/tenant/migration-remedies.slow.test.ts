import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sqliteKind } from '../../src/tenant/sqlite-kind.ts';
import { directoryWith } from '../support/directory-with.ts';
import { Shops, textsOf } from './support.ts';

const add = (text: string): string => `INSERT INTO item (text) VALUES ('${text}');`;
const FIRST = `CREATE TABLE IF NOT EXISTS item (id INTEGER PRIMARY KEY, text); ${add('a')}`;
const MARKED = `${FIRST}\n-- Down:\nSELECT 1;`;
const FILES = { '8.sql': FIRST, '9.sql': add('b') };
const record = (text: string): string => `CREATE TABLE zlayer_migration (name TEXT PRIMARY KEY, text TEXT NOT NULL);
  INSERT INTO zlayer_migration VALUES ('8', '${text.replaceAll("'", "''")}');`;
const journal = (...tags: string[]) => ({
  'meta/_journal.json': JSON.stringify({ entries: tags.map((tag) => ({ tag })) }),
});

type Release = readonly [files: Readonly<Record<string, string>>, baseline?: string];

interface Remedy {
  /** The history of the existing tenant, which has the first migration. Default: as 0.3.0 has recorded it. */
  readonly history?: string;
  readonly refusedTenant?: 'new';
  readonly refused: Release;
  readonly corrected: Release;
}

/** By a part of the refusal's message. */
const REMEDIES: Readonly<Record<string, Remedy>> = {
  'add leading zeros': {
    refused: [{ ...FILES, '10.sql': '' }],
    corrected: [{ '08.sql': FIRST, '09.sql': add('b'), '10.sql': '' }],
  },
  'has no history': { history: '', refused: [FILES], corrected: [FILES, '8'] },
  'no file matches the hash': {
    history: `${record(FIRST)} CREATE TABLE __drizzle_migrations AS SELECT 'ab01' AS hash`,
    refused: [FILES],
    corrected: [FILES, '8'],
  },
  'does not list 8': { refused: [{ ...FILES, ...journal('9') }], corrected: [{ ...FILES, ...journal('8', '9') }] },
  'remove the marker': {
    history: record(MARKED),
    refusedTenant: 'new',
    refused: [{ ...FILES, '8.sql': MARKED }],
    corrected: [FILES],
  },
  'are not SQL': { refused: [{ ...FILES, '7.go': '' }], corrected: [FILES] },
  'comes too late': { refused: [FILES, '9'], corrected: [FILES] },
};

for (const [message, remedy] of Object.entries(REMEDIES)) {
  test(`after the refusal "${message}", one corrected folder serves an existing and a new tenant`, async (t) => {
    const { history = record(FIRST), refusedTenant = 'existing', refused, corrected } = remedy;
    const shops = await Shops.start(1, { kinds: { shop: sqliteKind() } });
    t.after(() => shops.close());
    const deploy = async (...[files, migrationsBaseline]: Release): Promise<void> => {
      await shops.host(1).shutdown();
      await shops.start(1, { kinds: { shop: sqliteKind({ migrations: directoryWith(files), migrationsBaseline }) } });
    };
    const read = async (tenant: string): Promise<string> => textsOf(await shops.open(1, tenant)).join('');
    await (await shops.open(1, 'existing')).exec(FIRST + history);

    await deploy(...refused);
    await assert.rejects(read(refusedTenant), { name: 'TypeError', message: new RegExp(message) });
    await deploy(...corrected);
    assert.deepEqual([await read('existing'), await read('new')], ['ab', 'ab']);
    await deploy({ ...FILES, '99.sql': add('c') });
    assert.deepEqual([await read('existing'), await read('new')], ['abc', 'abc']);
  });
}
