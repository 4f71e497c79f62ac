#!/usr/bin/env bash
# Guessed:  once a transaction's connection has broken, its remaining statements fail.
# Real:     the driver forgets its stream, and sends them without a baton and without BEGIN, so a server commits each on
#           its own. That happens to statements that are already queued, and after any HTTP error too.
# Versions: @tursodatabase/serverless 1.4.1.
# Matters:  a transfer that reports a failure stores its credit without its debit.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{ "private": true, "type": "module", "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund node@26.15.1 @tursodatabase/serverless@1.4.1
cat >run.js <<'JS'
import { once } from 'node:events';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { connect } from '@tursodatabase/serverless';
const seen = [];
const server = createServer(async (request, response) => {
  const { baton, batch } = await json(request);
  const text = batch?.steps[0].stmt.sql;
  if (text !== undefined) seen.push(`${text}: ${baton === null ? 'new stream' : 'same stream'}`);
  if (text === 'debit') request.socket.destroy();
  else response.end(`${JSON.stringify({ baton: 'next', results: [] })}\n`);
});
await once(server.listen(0, '127.0.0.1'), 'listening');
const client = connect({ url: `http://127.0.0.1:${server.address().port}` });
const transfer = client.transactionAsync((transaction) => Promise.all(['debit', 'credit'].map((text) => transaction.run(text))));
await transfer().catch(() => seen.push('failed'));
console.log(seen.join(', '));
server.close().closeAllConnections();
JS
seen=$(node_modules/.bin/node run.js)
echo "$seen"
[ "$seen" = 'debit: same stream, credit: new stream, failed' ]
