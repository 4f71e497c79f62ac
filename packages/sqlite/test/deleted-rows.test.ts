import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { sql } from '../src/index.ts';
import { openAlone } from './support/databases.ts';
import { newPath } from './support/replica.ts';

test('a backup lacks the text that was deleted or replaced before it, also in an index', async (t) => {
  const database = await openAlone(t);
  await database.exec('CREATE INDEX by_text ON item (text)');
  const ids = Array.from({ length: 20 }, (_, index) => index + 1);
  const textOf = (id: number): string => `person-${id}@example.com`;
  await Promise.all(ids.map((id) => database.run(sql`INSERT INTO item VALUES (${id}, ${textOf(id)})`)));
  await database.run(sql`DELETE FROM item WHERE id % 4 = 0`);
  await database.transaction((tx) => tx.run(sql`UPDATE item SET text = NULL WHERE id % 4 = 2`));
  const path = newPath(t);
  await database.backup(path);
  const bytes = readFileSync(path);
  assert.deepEqual(
    ids.filter((id) => bytes.includes(textOf(id))),
    ids.filter((id) => id % 2 === 1),
  );
});
