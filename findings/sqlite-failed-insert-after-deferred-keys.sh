#!/usr/bin/env bash
# Guessed:  an INSERT that fails with "FOREIGN KEY constraint failed" stores nothing.
# Real:     it stores its row if it was prepared under PRAGMA defer_foreign_keys in an earlier transaction, and now runs
#           in a transaction without the pragma. That transaction commits. Setting the pragma to 0 first avoids it.
# Versions: node:sqlite of Node.js 24.21.0 (SQLite 3.53.4).
# Matters:  with a statement cache, one migration that defers foreign keys lets later transactions store orphans.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{ "private": true, "type": "module", "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund node@24.21.0
cat >run.js <<'JS'
import { DatabaseSync } from 'node:sqlite';
const outcomes = ['', 'PRAGMA defer_foreign_keys = 0'].map((between) => {
  const database = new DatabaseSync(':memory:');
  database.exec('CREATE TABLE parent (id INTEGER PRIMARY KEY); CREATE TABLE child (parent REFERENCES parent)');
  database.exec('BEGIN; PRAGMA defer_foreign_keys = 1');
  const insert = database.prepare('INSERT INTO child VALUES (1)');
  database.exec(`COMMIT; ${between}; BEGIN`);
  let outcome = 'succeeded';
  try {
    insert.run();
  } catch {
    outcome = 'failed';
  }
  database.exec('COMMIT');
  return `${outcome} with ${database.prepare('SELECT * FROM child').all().length} stored`;
});
console.log(outcomes.join(', '));
JS
seen=$(node_modules/.bin/node --no-warnings run.js)
echo "$seen"
[ "$seen" = 'failed with 1 stored, failed with 0 stored' ]
