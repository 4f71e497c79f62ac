#!/usr/bin/env bash
# Guessed:  `open({ path })` of the npm package lmdb always creates a directory.
# Real:     a path whose last part has a dot becomes a file, with a second one, `-lock`, beside it; others become a folder.
# Versions: lmdb 3.5.6, Node.js 24.21.0.
# Matters:  data directories are named after hosts and versions (`data/db-1.example.org`), so a backup or a volume mount
#           works for one name and fails for the next. `noSubdir: false` forces a directory.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{ "private": true, "type": "module", "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund node@24.21.0 lmdb@3.5.6
cat >run.js <<'JS'
import { statSync } from 'node:fs';
import { open } from 'lmdb';
for (const [path, options] of [['db-1'], ['db-1.example'], ['db-2.example', { noSubdir: false }]]) {
  await open({ path, ...options }).close();
  console.log(path, statSync(path).isDirectory() ? 'is a folder' : 'is a file');
}
JS
seen=$(node_modules/.bin/node run.js)
echo "$seen"
[ "$seen" = 'db-1 is a folder
db-1.example is a file
db-2.example is a folder' ]
