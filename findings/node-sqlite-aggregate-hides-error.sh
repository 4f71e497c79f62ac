#!/usr/bin/env bash
# Guessed:  if the `step` of an aggregate throws, the statement throws.
# Real:     only if the aggregate has no `result` function. With one, `get` returns undefined, as it does for no row, and
#           `exec` returns normally, although its INSERT has stored nothing.
# Versions: node:sqlite of Node.js 24.24.0.
# Matters:  a transaction that summarizes rows and then deletes them commits without the summary.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{ "private": true, "type": "module", "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund node@24.24.0
cat >run.js <<'JS'
import { DatabaseSync } from 'node:sqlite';
const attempt = (call) => {
  try {
    return `returns ${call()}`;
  } catch {
    return 'throws';
  }
};
const step = (total, currency) => {
  throw new Error(`no rate for ${currency}`);
};
const outcomes = [{}, { result: (total) => total }].map((options) => {
  const database = new DatabaseSync(':memory:');
  database.aggregate('converted', { start: 0, step, ...options });
  database.exec('CREATE TABLE summary (total)');
  const get = attempt(() => database.prepare("SELECT converted('EUR')").get());
  const exec = attempt(() => database.exec("INSERT INTO summary SELECT converted('EUR')"));
  return `get ${get}, exec ${exec}, ${database.prepare('SELECT * FROM summary').all().length} stored`;
});
console.log(outcomes.join('; '));
JS
seen=$(node_modules/.bin/node --no-warnings run.js)
echo "$seen"
[ "$seen" = 'get throws, exec throws, 0 stored; get returns undefined, exec returns undefined, 0 stored' ]
