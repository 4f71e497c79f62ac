#!/usr/bin/env bash
# Guessed:  if standard output is a file and a write does not fit, `process.stdout` reports an error.
# Real:     if a part of the write fits, the rest is dropped. The callback gets no error, and the process exits with 0.
#           Only a further write would fail. `writeFileSync(1, ...)` does report it.
# Versions: Node.js 24.21.0.
# Matters:  a command that prints its result in one write leaves a truncated file and reports success, although it handles
#           every error of the stream. A file size limit stands in for the full disk here.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{ "private": true, "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund --no-save --no-package-lock node@24.21.0
limited() { (ulimit -f 1 && node_modules/.bin/node -e "$1" >output); }
limited "process.stdout.write('x'.repeat(5000), (error) => { process.exitCode = error ? 1 : 0; })"
echo "process.stdout reported success after $(wc -c <output) of 5000 bytes"
[ "$(wc -c <output)" -lt 5000 ]
limited "assert.throws(() => fs.writeFileSync(1, 'x'.repeat(5000)), { code: 'EFBIG' })"
