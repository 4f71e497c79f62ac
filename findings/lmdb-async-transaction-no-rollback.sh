#!/usr/bin/env bash
# Guessed:  in the npm package lmdb, `transaction` rolls back when its callback throws, as `transactionSync` does.
# Real:     `transaction` rejects with the error, and what was written before the throw is committed. Only
#           `transactionSync` and `childTransaction` undo it.
# Versions: lmdb 3.5.6, Node.js 24.21.0.
# Matters:  a state machine that applies a request in `transaction` keeps half of a request that failed.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{ "private": true, "type": "module", "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund node@24.21.0 lmdb@3.5.6
cat >run.js <<'JS'
import { open } from 'lmdb';
const database = open({ path: 'data' });
for (const method of ['transaction', 'childTransaction', 'transactionSync']) {
  const write = () => {
    database.put(method, 'half');
    throw new Error('the other half failed');
  };
  const outcome = await new Promise((resolve) => resolve(database[method](write))).then(() => 'ok', () => 'rejected');
  console.log(`${method}: ${outcome}, ${database.get(method) ?? 'nothing'} written`);
}
await database.close();
JS
seen=$(node_modules/.bin/node run.js)
echo "$seen"
[ "$seen" = 'transaction: rejected, half written
childTransaction: rejected, nothing written
transactionSync: rejected, nothing written' ]
