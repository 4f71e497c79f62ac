#!/usr/bin/env bash
# Guessed:  cancelling a call, as at a deadline, does not affect other calls on the connection.
# Real:     about a thousand cancellations within a second close the whole connection, with all its streams. This cannot
#           be configured: @grpc/grpc-js does not expose Node.js's limits.
# Versions: node 24.21.0, @grpc/grpc-js 1.14.7.
# Matters:  a brief slowdown of a server with many calls in flight also ends the watches and keep-alives of its clients.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{ "private": true, "type": "module", "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund node@24.21.0 @grpc/grpc-js@1.14.7 >/dev/null
cat >run.js <<'JS'
import { Client, credentials, Server, ServerCredentials, status } from '@grpc/grpc-js';

const plain = { requestSerialize: (x) => x, requestDeserialize: (x) => x, responseSerialize: (x) => x, responseDeserialize: (x) => x };
const slow = { path: '/demo/Slow', requestStream: false, responseStream: false, ...plain };
const watch = { path: '/demo/Watch', requestStream: false, responseStream: true, ...plain };
const server = new Server();
server.addService({ slow, watch }, { slow: () => undefined, watch: (call) => call.write(Buffer.from('begun')) });
const port = await new Promise((done) => server.bindAsync('127.0.0.1:0', ServerCredentials.createInsecure(), (_, p) => done(p)));
const client = new Client(`127.0.0.1:${port}`, credentials.createInsecure());
const same = (x) => x;

for (const count of [500, 1500]) {
  const watching = client.makeServerStreamRequest(watch.path, same, same, Buffer.alloc(0));
  await new Promise((begun) => watching.once('data', begun));
  const ended = new Promise((done) => watching.once('error', ({ code }) => done(`ended, ${status[code]}`)));
  const calls = Array.from({ length: count }, () => new Promise((done) => {
    client.makeUnaryRequest(slow.path, same, same, Buffer.alloc(0), { deadline: Date.now() + 200 }, ({ code }) => done(status[code]));
  }));
  await Promise.all(calls);
  const later = new Promise((done) => setTimeout(done, 1000, 'goes on'));
  console.log(`${count} calls given up: the stream beside them ${await Promise.race([ended, later])}`);
  watching.cancel();
}
process.exit();
JS
seen=$(node_modules/.bin/node run.js)
echo "$seen"
[ "$seen" = "500 calls given up: the stream beside them goes on
1500 calls given up: the stream beside them ended, INTERNAL" ]
