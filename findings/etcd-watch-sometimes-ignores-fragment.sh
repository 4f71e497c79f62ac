#!/usr/bin/env bash
# Guessed:  etcd splits every large response of a watch that was created with `fragment`.
# Real:     events that are ready before etcd has confirmed the watch are sent in one message. Of several equal watches
#           from a past revision on one stream, some receive 3 MiB in fragments, and others receive it whole.
# Versions: etcd 3.7.4 (built by the Go that is on the PATH), etcd3 1.1.2, Node.js 24.21.0.
# Matters:  a client that resumes its watches can exceed its message limit although it asked for fragments, and a test
#           that compares another server with etcd fails at random.
set -euo pipefail
folder=$(mktemp -d)
trap 'kill "${etcd:-}" 2>/dev/null; wait; rm -rf "$folder"' EXIT
cd "$folder"
go mod init finding 2>/dev/null
go get go.etcd.io/etcd/server/v3@v3.7.4 2>/dev/null
go build -mod=mod -o etcd go.etcd.io/etcd/server/v3
echo '{ "private": true, "type": "module", "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund node@24.21.0 etcd3@1.1.2
port=$((20000 + RANDOM % 5000))
client=http://127.0.0.1:$port peer=http://127.0.0.1:$((port + 5000))
./etcd --data-dir data --listen-client-urls "$client" --advertise-client-urls "$client" \
  --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer" 2>/dev/null &
etcd=$!
curl --silent --fail --noproxy '*' --retry 30 --retry-delay 1 --retry-all-errors "$client/health" >/dev/null
cat >run.js <<'JS'
import { setTimeout as sleep } from 'node:timers/promises';
import { Etcd3 } from 'etcd3';
const [ROUNDS, WATCHES] = [8, 12];
const client = new Etcd3({ hosts: process.argv[2] });
for (const key of ['a1', 'a2', 'a3']) await client.put(key).value(Buffer.alloc(2 ** 20));
const request = { key: Buffer.from('a'), range_end: Buffer.from('b'), start_revision: 1, fragment: true };
const seen = { fragmented: 0, whole: 0 };
for (let round = 0; round < ROUNDS; round += 1) {
  const stream = await client.watchClient.watch();
  // The client is busy between its requests, so that etcd has confirmations and events to send at once.
  for (let count = 0; count < WATCHES; count += 1) {
    stream.write({ create_request: request });
    await sleep(1);
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 120);
  }
  let remaining = WATCHES;
  for await (const { events, fragment } of stream) {
    if (events.length === 0 || fragment) continue;
    seen[events.length === 3 ? 'whole' : 'fragmented'] += 1;
    if (--remaining === 0) break;
  }
}
console.log(`etcd 3.7.4: ${seen.fragmented} watches received fragments, and ${seen.whole} received one message`);
process.exit(seen.fragmented > 0 && seen.whole > 0 ? 0 : 1);
JS
node_modules/.bin/node run.js "$client"
