import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Database } from '../../src/database/database.ts';
import { migrate } from '../../src/orm/drizzle.ts';
import { openAlone } from '../support/databases.ts';
import { directoryWith } from '../support/directory-with.ts';
import { readSteps, scriptOf } from '../support/migrated-file.ts';
import { SAVED, UTF_16 } from '../support/saved-text.ts';

type Entry = readonly [step: number, when: number, text?: string | Uint8Array];

/** Resolves with the message of a failure, or with all steps that have run. */
async function run(
  database: Database,
  entries: readonly Entry[],
  { migrationsTable = '__drizzle_migrations', save = (text: string): string | Uint8Array => text } = {},
): Promise<string> {
  const journal = { entries: entries.map(([step, when]) => ({ tag: `step_${step}`, when })) };
  const migrationsFolder = directoryWith({
    'meta/_journal.json': save(`${JSON.stringify(journal, null, 2)}\n`),
    ...Object.fromEntries(entries.map(([step, , text = scriptOf(step)]) => [`step_${step}.sql`, text])),
  });
  return await migrate(database, { migrationsFolder, migrationsTable }).then(
    () => readSteps(database),
    (error) => error.message,
  );
}

const FIRST: Entry = [1, 100];
const SECOND: Entry = [2, 200];

test('a merged migration that Drizzle would skip is refused, until it is recorded', async (t) => {
  for (const migrationsTable of ['__drizzle_migrations', 'our history']) {
    const database = await openAlone(t, { migrations: {} });
    const migrateTo = (...entries: Entry[]): Promise<string> => run(database, entries, { migrationsTable });
    assert.equal(await migrateTo(FIRST, SECOND), '1,2');
    assert.match(await migrateTo(FIRST, SECOND, [3, 200]), /would skip step_3/);
    assert.match(await migrateTo(FIRST, [3, 150], SECOND), /would skip step_3/);
    assert.match(await migrateTo(FIRST, SECOND, [3, 150, scriptOf(2)]), /would skip step_3/);
    const refusal = await migrateTo(FIRST, SECOND, [3, 150], [4, 400]);
    assert.equal(await readSteps(database), '1,2');
    await database.exec(scriptOf(3) + refusal.slice(refusal.indexOf('INSERT')));
    assert.equal(await migrateTo(FIRST, SECOND, [3, 150], [4, 400]), '1,2,3,4');
  }
});

test('what Drizzle permits is not refused', async (t) => {
  const database = await openAlone(t, { migrations: {} });
  assert.equal(await run(database, [SECOND, [3, 150]]), '2,3', 'any order in a new database');
  assert.equal(await run(database, [FIRST, SECOND, [3, 150]]), '2,3', 'a first migration that the tables had');
  assert.equal(await run(database, [SECOND, [3, 150, '-- edited']]), '2,3', 'an edited file');
  assert.equal(await run(database, [SECOND, [3, 160]]), '2,3', 'an edited time');
  assert.equal(await run(database, [[3, 150]]), '2,3', 'an older release');
});

test('a file that is not UTF-8 is refused only if it would run, and a failure names its migration', async (t) => {
  const database = await openAlone(t, { migrations: {} });
  const legacy = Buffer.from(`SELECT 1;--> statement-breakpoint SELECT 'ü';`, 'latin1');
  assert.match(await run(database, [FIRST, [2, 200, legacy]]), /step_2\.sql is not UTF-8 text/);
  assert.match(
    await run(database, [FIRST, [2, 200, 'SELECT 1; -- two\rSELECT 2']]),
    /step_2 ends a -- comment with CR/,
  );
  const failing = 'SELECT 1;--> statement-breakpoint\nnonsense';
  assert.match(await run(database, [FIRST, [2, 200, failing], [3, 300]]), /^migration step_2 failed: near "nonsense"/);
  assert.equal(await run(database, [FIRST, [2, 200, `\ufeff${scriptOf(2)} SELECT '\ufffd'`]]), '1,2');
  assert.equal(await run(database, [FIRST, [2, 200, legacy], [3, 300]]), '1,2,3');
});

test('a journal is read as it was saved, or refused with its name', async (t) => {
  const database = await openAlone(t, { migrations: {} });
  for (const [name, save] of Object.entries(SAVED)) {
    const expected = name.includes('mark') ? /_journal\.json is not a valid journal.*byte order mark/s : /^1$/;
    assert.match(await run(database, [FIRST], { save }), expected);
  }
  assert.match(await run(database, [FIRST], { save: UTF_16 }), /_journal\.json is not UTF-8 text.*UTF-16/);
  assert.match(await run(database, [FIRST], { save: () => '' }), /_journal\.json is not a valid journal/);
});
