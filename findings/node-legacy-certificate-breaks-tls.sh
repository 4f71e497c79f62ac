#!/usr/bin/env bash
# Guessed:  X509Certificate.toLegacyObject() only converts a certificate, and the order in which a program loads the
#           built-in modules does not matter.
# Real:     if it is called before node:tls has been loaded, that module lacks createSecureContext for the life of the
#           process, and creating an HTTPS server throws a TypeError. Loading node:tls first avoids it.
# Versions: Node.js 22.24.0 and 24.21.0.
# Matters:  a node that checks the names in its own certificate, and loads TLS only on first use, cannot start its server.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=node-1 -keyout key.pem -out cert.pem 2>/dev/null
cat >start.cjs <<'END'
const { X509Certificate } = require('node:crypto');
const { readFileSync } = require('node:fs');

if (process.argv[2] === 'tls-first') require('node:tls');
const [cert, key] = [readFileSync('cert.pem'), readFileSync('key.pem')];
new X509Certificate(cert).toLegacyObject();
try {
  require('node:https').createServer({ cert, key });
  console.log('created');
} catch (error) {
  console.log(error.message);
}
END
for version in 22.24.0 24.21.0; do
  echo '{ "private": true, "allowScripts": { "node": true } }' >package.json
  npm install --silent --no-audit --no-fund --no-save --no-package-lock "node@$version"
  control=$(node_modules/.bin/node start.cjs tls-first)
  seen=$(node_modules/.bin/node start.cjs)
  echo "Node.js $(node_modules/.bin/node --version): with node:tls loaded first: $control; otherwise: $seen"
  [ "$control" = created ]
  [ "$seen" = 'tls.createSecureContext is not a function' ]
done
