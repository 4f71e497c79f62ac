#!/usr/bin/env bash
# Guessed:  the npm package etcd3 reaches a server again as soon as it is back.
# Real:     after one call fails because the server is unreachable, the client rejects every call for five seconds
#           without sending it (`BrokenCircuitError`), although the server is up.
# Versions: etcd3 1.1.2, etcd 3.4.16 (conda-forge, by the micromamba that is on the PATH), Node.js 26.15.1.
# Matters:  a restart of half a second becomes an outage of five seconds for a client that called meanwhile. A server
#           for such clients should hold requests during an election instead of reporting that it is unavailable.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill "${etcd:-}" 2>/dev/null; wait; rm -rf "$folder"' EXIT
cd "$folder"
micromamba create --yes --quiet --prefix "$folder/tools" --channel conda-forge etcd=3.4.16 >/dev/null
echo '{ "private": true, "type": "module", "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund node@26.15.1 etcd3@1.1.2
port=$((20000 + RANDOM % 10000))
client=http://127.0.0.1:$port peer=http://127.0.0.1:$((port + 10000))
export ETCDCTL_API=3 ETCDCTL_ENDPOINTS=$client
start() {
  tools/bin/etcd --data-dir data --listen-client-urls "$client" --advertise-client-urls "$client" \
    --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer" 2>/dev/null &
  etcd=$!
  until tools/bin/etcdctl put ready yes >/dev/null 2>&1; do sleep 0.1; done
}
cat >run.js <<'JS'
import { createInterface } from 'node:readline';
import { Etcd3 } from 'etcd3';
const client = new Etcd3({ hosts: process.env.ETCDCTL_ENDPOINTS });
for await (const when of createInterface(process.stdin)) {
  console.log(`${when}: ${await client.put('key').value('1').then(() => 'ok', (error) => error.constructor.name)}`);
}
process.exit(0);
JS
mkfifo asks
node_modules/.bin/node run.js <asks >seen &
exec 3>asks
ask() {
  echo "$1" >&3
  until grep -q "^$1:" seen; do sleep 0.05; done
}
start
ask 'at first'
kill "$etcd"
wait "$etcd" || true
ask 'while it is down'
start
ask 'when it is back'
sleep 6
ask 'six seconds later'
exec 3>&-
cat seen
[ "$(cat seen)" = 'at first: ok
while it is down: GRPCUnavailableError
when it is back: BrokenCircuitError
six seconds later: ok' ]
