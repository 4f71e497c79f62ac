#!/usr/bin/env bash
# Guessed:  on a TLS server, `getPeerCertificate(true)` returns the chain with which the client was just verified.
# Real:     it does in Node.js 20.20.2. In 24.21.0 it returns only the client's own certificate if an intermediate
#           authority issued it, although the handshake was a full one and the client is authorized.
# Versions: Node.js 20.20.2 and 24.21.0, with certificates of OpenSSL 3.
# Matters:  a server that checks connections again after its authorities have changed cannot trace such a client to its
#           root. If it treats that as a failed check, a rotation locks out valid clients and peers.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
issue() {
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj "/CN=$1" \
    -keyout "$1.key" -out "$1.pem" "${@:2}" 2>/dev/null
}
issue root
issue intermediate -CA root.pem -CAkey root.key
issue server -CA root.pem -CAkey root.key -addext subjectAltName=IP:127.0.0.1
issue client -CA intermediate.pem -CAkey intermediate.key
cat >chain.mjs <<'EOF'
import { readFileSync } from 'node:fs';
import { connect, createServer } from 'node:tls';

const read = (name) => readFileSync(name, 'utf8');
const ca = read('root.pem');
const server = createServer({ ca, cert: read('server.pem'), key: read('server.key'), requestCert: true }, (socket) => {
  const names = new Set();
  let certificate = socket.getPeerCertificate(true);
  while (certificate !== undefined && !names.has(certificate.subject.CN)) {
    names.add(certificate.subject.CN);
    certificate = certificate.issuerCertificate;
  }
  console.log(`authorized ${socket.authorized}, chain ${[...names].join(' ')}`);
  socket.end();
  server.close();
});
server.listen(0, '127.0.0.1', () => {
  const cert = read('client.pem') + read('intermediate.pem');
  connect({ host: '127.0.0.1', port: server.address().port, ca, cert, key: read('client.key') }).resume();
});
EOF
expect() {
  echo '{ "private": true, "allowScripts": { "node": true } }' >package.json
  npm install --silent --no-audit --no-fund --no-save --no-package-lock "node@$1"
  seen=$(node_modules/.bin/node chain.mjs)
  echo "Node.js $(node_modules/.bin/node --version): $seen"
  [ "$seen" = "$2" ]
}
expect 20.20.2 'authorized true, chain client intermediate root'
expect 24.21.0 'authorized true, chain client'
