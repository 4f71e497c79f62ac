#!/usr/bin/env bash
# Guessed:  last_insert_rowid() keeps the ID of the last INSERT while statements that insert nothing run.
# Real:     after an insert into an FTS3 or FTS4 table, it becomes 0 at the next statement of the transaction that takes an
#           internal savepoint. The first ANALYZE of a file does, because it creates sqlite_stat1. A later one does not.
# Versions: SQLite 3.54.1, in Node.js 24.24.0.
# Matters:  the same transaction reads different IDs on two files, depending on whether one was analyzed before.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cat >rowid.mjs <<'EOF2'
import { DatabaseSync } from 'node:sqlite';

const database = new DatabaseSync(':memory:');
database.exec('CREATE TABLE item (a); CREATE VIRTUAL TABLE words USING fts3(a)');
const ids = [7, 8].map((id) => {
  database.exec(`BEGIN; INSERT INTO words (rowid, a) VALUES (${id}, 'x'); ANALYZE item`);
  const { seen } = database.prepare('SELECT last_insert_rowid() AS seen').get();
  database.exec('COMMIT');
  return seen;
});
console.log(`first ${ids[0]}, second ${ids[1]}`);
EOF2
echo '{ "private": true, "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund --no-save --no-package-lock node@24.24.0
seen=$(node_modules/.bin/node --no-warnings rowid.mjs)
echo "$seen"
[ "$seen" = 'first 0, second 8' ]
