#!/usr/bin/env bash
# Guessed:  code takes about as much CPU time inside a `node:test` test as outside.
# Real:     the first `test()` enables an async hook with `init` and `destroy` callbacks for the whole process, so that
#           an uncaught error can be blamed on its test. Every promise then calls the hook and is watched by the garbage
#           collector, and an `await` costs several times as much. No option turns this off.
# Versions: Node.js 24.21.0.
# Matters:  simulations and crash-point tests are mostly awaits, and a benchmark inside a test measures the hook.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{ "private": true, "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund --no-save --no-package-lock node@24.21.0
cat >awaits.mjs <<'PROGRAM'
import assert from 'node:assert/strict';
import { test } from 'node:test';

async function cpuMs() {
  const before = process.cpuUsage();
  for (let i = 0; i < 300_000; i++) await i;
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1000;
}

const outsideMs = await cpuMs();
test('awaits', async () => {
  const insideMs = await cpuMs();
  console.log(`300,000 awaits take ${outsideMs} ms of CPU time outside a test, and ${insideMs} ms inside`);
  assert.ok(insideMs > 3 * outsideMs);
});
PROGRAM
node_modules/.bin/node awaits.mjs
