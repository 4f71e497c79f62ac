#!/usr/bin/env bash
# Guessed:  if the COMMIT of its transaction fails, `payload.create` rejects.
# Real:     it resolves with the new document, which was rolled back, and logs nothing. The adapter passes the error to
#           the promise of its BEGIN, which has long resolved.
# Versions: payload 3.90.2, @payloadcms/db-sqlite 3.90.2, with `transactionOptions`.
# Matters:  over a network any COMMIT can fail, so a caller is told of writes that do not exist.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
echo '{ "private": true, "type": "module", "allowScripts": { "node": true } }' >package.json
npm install --silent --no-audit --no-fund node@26.15.1 payload@3.90.2 @payloadcms/db-sqlite@3.90.2
cat >run.js <<'JS'
import { sqliteAdapter } from '@payloadcms/db-sqlite';
import { buildConfig, getPayload } from 'payload';
const db = sqliteAdapter({ client: { url: 'file:db' }, transactionOptions: {} });
const collections = [{ slug: 'posts', fields: [{ name: 'title', type: 'text' }] }];
const quiet = { telemetry: false, typescript: { autoGenerate: false }, logger: { options: { level: 'error' } } };
const payload = await getPayload({ config: buildConfig({ secret: 's', db, collections, ...quiet }) });
// A deferred foreign key is the simplest way to make a COMMIT fail on a file.
await payload.db.client.executeMultiple(`CREATE TABLE author (name TEXT PRIMARY KEY);
  CREATE TABLE credit (name REFERENCES author DEFERRABLE INITIALLY DEFERRED);
  CREATE TRIGGER credit AFTER INSERT ON posts BEGIN INSERT INTO credit VALUES ('nobody'); END`);
const outcome = await payload.create({ collection: 'posts', data: { title: 'a' } }).then(({ id }) => `created ${id}`, () => 'rejected');
console.log(`\n${outcome}, ${(await payload.count({ collection: 'posts' })).totalDocs} stored`);
process.exit(0);
JS
seen=$(node_modules/.bin/node run.js | tail -n 1)
echo "$seen"
[ "$seen" = 'created 1, 0 stored' ]
