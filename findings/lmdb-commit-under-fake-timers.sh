#!/usr/bin/env bash
# Guessed:  a write to an embedded database is I/O, like `fs.promises.writeFile`, so fake timers do not affect it.
# Real:     with `eventTurnBatching: false`, each commit is started by the global `setImmediate`, which is looked up at
#           every write. Under fake timers the promise stays pending, even if the package was loaded before them.
# Versions: lmdb 3.5.6.
# Matters:  a test with `jest.useFakeTimers()` or `vi.useFakeTimers()` hangs without an error.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{ "private": true }' >package.json
npm install --silent --no-audit --no-fund --ignore-scripts lmdb@3.5.6
cat >write.mjs <<'JS'
import { mock } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { open } from 'lmdb';

const database = open({ path: 'data', eventTurnBatching: false });
mock.timers.enable({ apis: ['setImmediate'] });
const written = database.put('a', 1).then(() => 'committed');
console.log(await Promise.race([written, setTimeout(2000, 'pending')]));
mock.timers.tick(0);
mock.timers.reset();
console.log(await written);
JS
node --no-warnings write.mjs | tee lines
[ "$(paste -sd ' ' lines)" = 'pending committed' ]
