#!/usr/bin/env bash
# Guessed:  the `tx` of Drizzle's `transaction` rejects queries once the transaction has ended, as those of Kysely and Knex do.
# Real:     with `sqlite-proxy` it passes them to the driver like any other query. After a rollback they commit one by one;
#           after the rollback of a nested transaction they commit with the enclosing one.
# Versions: drizzle-orm 0.45.4, Node.js 24.21.0.
# Matters:  when one branch of a `Promise.all` in a transaction fails, the other branch stores its half.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{ "private": true, "type": "module", "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund node@24.21.0 drizzle-orm@0.45.4
cat >run.js <<'JS'
import { DatabaseSync } from 'node:sqlite';
import { sql } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/sqlite-proxy';
const database = new DatabaseSync(':memory:');
database.exec('CREATE TABLE step (name)');
const db = drizzle(async (text, values) => ({ rows: database.prepare(text).all(...values) }));
async function writeAfterRollback(parent, name) {
  let ended;
  await parent
    .transaction(async (tx) => {
      ended = tx;
      await tx.run(sql`INSERT INTO step VALUES ('before the rollback')`);
      tx.rollback();
    })
    .catch(() => undefined);
  await ended.run(sql`INSERT INTO step VALUES (${name})`);
}
await writeAfterRollback(db, 'after the rollback');
await db.transaction((tx) => writeAfterRollback(tx, 'after the nested rollback'));
console.log(database.prepare('SELECT name FROM step').all().map(({ name }) => name).join(', '));
JS
seen=$(node_modules/.bin/node --no-warnings run.js)
echo "$seen"
[ "$seen" = 'after the rollback, after the nested rollback' ]
