#!/usr/bin/env bash
# Guessed:  DROP TABLE runs no trigger. SQLite's documentation says that its implicit DELETE "does not cause any SQL
#           triggers to fire".
# Real:     if the table references itself with ON DELETE CASCADE, its DELETE trigger runs for the rows that the cascade
#           reaches, and changes other tables.
# Versions: the SQLite of Node.js 24.21.0.
# Matters:  rebuilding a table of nested comments removes the replies, and only those, from its search index.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{ "private": true, "type": "module", "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund node@24.21.0
cat >run.js <<'JS'
import { DatabaseSync } from 'node:sqlite';
const left = ['', 'REFERENCES comment ON DELETE CASCADE'].map((reference) => {
  const database = new DatabaseSync(':memory:');
  database.exec(`CREATE TABLE comment (id INTEGER PRIMARY KEY, parent ${reference});
    INSERT INTO comment VALUES (1, NULL), (2, 1);
    CREATE TABLE search AS SELECT id FROM comment;
    CREATE TRIGGER unindex AFTER DELETE ON comment BEGIN DELETE FROM search WHERE id = old.id; END;
    DROP TABLE comment`);
  return database.prepare('SELECT group_concat(id) AS ids FROM search').get().ids;
});
console.log(`without the reference: ${left[0]}; with it: ${left[1]}`);
JS
seen=$(node_modules/.bin/node run.js)
echo "$seen"
[ "$seen" = 'without the reference: 1,2; with it: 1' ]
