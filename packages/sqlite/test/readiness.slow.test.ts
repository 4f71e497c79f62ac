import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { sql } from '../src/sql/sql.ts';
import { newCluster } from './support/databases.ts';

test('a node is not ready until its migrations have succeeded', async (t) => {
  const [operationsAddress] = await freeAddresses(1);
  const url = `http://${operationsAddress}/readyz`;
  // A migration blocks this thread, so another process sends the probe.
  const program = `fetch('${url}').then((response) => response.text()).then(console.log)`;
  const open = await newCluster(t, 1, {
    operationsAddress,
    functions: { probe: () => execFileSync(process.execPath, ['--eval', program], { encoding: 'utf8' }) },
    migrations: { '001': 'CREATE TABLE response (body); INSERT INTO response VALUES (probe())' },
  });
  const database = await open(1);
  const [during] = database.all<{ body: string }>(sql`SELECT body FROM response`);
  assert.match(during?.body ?? '', /"ok":false.*"STARTING"/);
  assert.equal((await fetch(url)).status, 200);
});
