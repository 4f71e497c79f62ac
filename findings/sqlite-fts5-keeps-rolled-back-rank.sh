#!/usr/bin/env bash
# Guessed:  ROLLBACK undoes the setting `rank` of an FTS5 table, which is an ordinary row of its table `%_config`.
# Real:     the row is removed, but the connection keeps ranking with the setting. Another connection uses the default.
# Versions: SQLite 3.54.1, in Node.js 24.24.0.
# Matters:  two connections to one file then give different ranks for the same query.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
cat >rank.mjs <<'EOF'
import { DatabaseSync } from 'node:sqlite';

const database = new DatabaseSync('db');
database.exec("CREATE VIRTUAL TABLE words USING fts5(a, b); INSERT INTO words VALUES ('x', ''), ('y', ''), ('z', '')");
const rankOn = (connection) => connection.prepare("SELECT rank FROM words WHERE words MATCH 'x'").get().rank;
const before = rankOn(database);
database.exec("BEGIN; INSERT INTO words (words, rank) VALUES ('rank', 'bm25(9, 1)'); ROLLBACK");
const verdict = (connection) => (rankOn(connection) === before ? 'unchanged' : 'changed');
console.log(`same connection ${verdict(database)}, new connection ${verdict(new DatabaseSync('db'))}`);
EOF
echo '{ "private": true, "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund --no-save --no-package-lock node@24.24.0
seen=$(node_modules/.bin/node --no-warnings rank.mjs)
echo "$seen"
[ "$seen" = 'same connection changed, new connection unchanged' ]
