#!/usr/bin/env bash
# Guessed:  the `timeout` of `node:vm`, or `worker.terminate()`, stops a slow statement of `node:sqlite`.
# Real:     both wait until the statement has finished, and its changes are committed although the caller gets a timeout.
# Versions: Node.js 24.21.0.
# Matters:  a time limit for SQL needs a child process, or an extension that installs SQLite's progress handler.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{ "private": true, "type": "module", "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund node@24.21.0
cat >run.js <<'JS'
import { once } from 'node:events';
import { DatabaseSync } from 'node:sqlite';
import { runInNewContext } from 'node:vm';
import { isMainThread, parentPort, Worker } from 'node:worker_threads';
const database = new DatabaseSync('db');
// About a second of work.
const slow = (name) =>
  database.exec(`WITH RECURSIVE n (i) AS (SELECT started() UNION ALL SELECT i + 1 FROM n LIMIT 5000000)
    INSERT INTO finished SELECT '${name}' FROM (SELECT count(*) FROM n)`);
database.function('started', () => {
  parentPort?.postMessage('started');
  return 1;
});
if (isMainThread) {
  database.exec('CREATE TABLE finished (name)');
  try {
    runInNewContext('slow("vm")', { slow }, { timeout: 100 });
  } catch (error) {
    console.log(error.code);
  }
  const worker = new Worker(new URL(import.meta.url));
  await once(worker, 'message');
  await new Promise((resolve) => setTimeout(resolve, 100));
  await worker.terminate();
  console.log(database.prepare('SELECT group_concat(name) AS names FROM finished').get().names);
} else {
  slow('worker');
  console.log('not terminated');
}
JS
seen=$(node_modules/.bin/node --no-warnings run.js | xargs)
echo "$seen"
[ "$seen" = 'ERR_SCRIPT_EXECUTION_TIMEOUT vm,worker' ]
