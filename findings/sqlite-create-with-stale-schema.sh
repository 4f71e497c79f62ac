#!/usr/bin/env bash
# Guessed:  a SQLite connection notices another connection's schema change before it rejects a statement.
# Real:     CREATE INDEX fails with "already exists" for an index that another connection has dropped, however often it is
#           retried, and even after BEGIN IMMEDIATE. It succeeds once the connection has read any table.
# Versions: node:sqlite of Node.js 24.21.0.
# Matters:  a migration fails on a pooled connection, and retrying does not help.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{ "private": true, "type": "module", "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund node@24.21.0
cat >run.js <<'JS'
import { DatabaseSync } from 'node:sqlite';
const [own, other] = [new DatabaseSync('db'), new DatabaseSync('db')];
const CREATE = 'CREATE INDEX by_name ON item (name)';
own.exec(`CREATE TABLE item (name); ${CREATE}`);
other.exec('DROP INDEX by_name');
const outcomes = ['', '', 'BEGIN IMMEDIATE', 'SELECT * FROM item'].map((before) => {
  try {
    own.exec(`${before}; ${CREATE}`);
    return 'created';
  } catch (error) {
    return error.message.replace('index by_name already ', '');
  }
});
console.log(outcomes.join(', '));
JS
seen=$(node_modules/.bin/node --no-warnings run.js)
echo "$seen"
[ "$seen" = 'exists, exists, exists, created' ]
