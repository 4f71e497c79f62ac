#!/usr/bin/env bash
# Guessed:  closing a SQLite connection closes its file descriptors.
# Real:     while another connection of the process has the database open in WAL mode, only the descriptor of the WAL is
#           closed. That of the database stays open, because closing it would release the other connection's POSIX locks.
#           Later connections reuse it, and the last `close` releases it.
# Versions: node:sqlite of Node.js 24.21.0, on Linux.
# Matters:  a pool that shrinks after a burst of 100 connections still holds 100 descriptors.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{ "private": true, "type": "module", "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund node@24.21.0
cat >run.js <<'JS'
import { readdirSync } from 'node:fs';
import { DatabaseSync } from 'node:sqlite';
const count = () => readdirSync('/proc/self/fd').length;
const first = new DatabaseSync('db');
first.exec('PRAGMA journal_mode = wal; CREATE TABLE item (name)');
const before = count();
const seen = [];
for (let round = 0; round < 2; round += 1) {
  const burst = Array.from({ length: 100 }, () => new DatabaseSync('db'));
  burst.forEach((database) => database.exec('SELECT * FROM item'));
  seen.push(`open ${count() - before}`);
  burst.forEach((database) => database.close());
  seen.push(`closed ${count() - before}`);
}
console.log(seen.join(', '));
JS
seen=$(node_modules/.bin/node --no-warnings run.js)
echo "$seen"
[ "$seen" = 'open 200, closed 100, open 200, closed 100' ]
