#!/usr/bin/env bash
# Guessed:  `import 'node:http'` and `require('node:http')` load the same.
# Real:     the import also loads the whole client behind `fetch`, because an ES module gets the value of every export at
#           once, and some exports of `node:http` (such as `WebSocket`) are getters that load it.
# Versions: Node.js 22.23.3, 24.21.0 and 26.10.0.
# Matters:  about 70 more modules load before a server or command can start: three times the startup time of a bare
#           process. `process.getBuiltinModule('node:http')` avoids that, in ES modules too.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
look="console.log(process.moduleLoadList.includes('NativeModule internal/deps/undici/undici'));"
echo "import 'node:http'; $look" >imported.mjs
echo "process.getBuiltinModule('node:http'); $look" >asked-for.mjs
echo "require('node:http'); $look" >required.cjs
for version in 22.23.3 24.21.0 26.10.0; do
  echo '{ "private": true, "allowScripts": { "node": true } }' >package.json
  npm install --silent --no-audit --no-fund --no-save --no-package-lock "node@$version"
  seen="$(for file in imported.mjs asked-for.mjs required.cjs; do node_modules/.bin/node "$file"; done | paste -sd ' ')"
  echo "Node.js $(node_modules/.bin/node --version): imported, asked for, required: $seen"
  [ "$seen" = 'true false false' ]
done
