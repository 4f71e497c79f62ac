import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { until } from '../../../test/support/until.ts';
import { startAppCluster } from './app-cluster.ts';
import { runCommand } from './fake-terminal.ts';
import { type Order, startTableCluster, tokenOf } from './table-cluster.ts';

const rowsIn = (output: string): Order[] =>
  output
    .split('\n')
    .slice(0, -1)
    .map((line) => JSON.parse(line));
const orderOf = (id: number): Order => ({ tenant: `t${id % 2}`, id, email: `user${(id * 7) % 100}@example.com` });
const ORDERS = Array.from({ length: 2100 }, (_, id) => orderOf(id));
const T1 = ['--prefix', '{"tenant":"t1"}'];

test('a cluster and its backup give the same rows for each selection, beyond one page', async (t) => {
  const { root, node, run } = await startTableCluster(t, { count: 3 });
  await Promise.all(ORDERS.map((order) => node.commands.add(order)));
  const backup = join(root, 'backup');
  assert.equal((await run(['backup', '--to', backup])).code, 0);
  const [even, odd] = [ORDERS.filter(({ id }) => id % 2 === 0), ORDERS.filter(({ id }) => id % 2 === 1)];
  const byEmail = odd.toSorted((a, b) => Number(a.email > b.email) - Number(a.email < b.email));
  const index = ['--by', 'tenant,email'];
  const cases: [string[], Order[]][] = [
    [[], [...even, ...odd]],
    [['--limit', '1001'], even.slice(0, 1001)],
    [[...T1, '--reverse'], odd.toReversed()],
    [
      [...T1, '--from', '3', '--to', '7'],
      [orderOf(3), orderOf(5)],
    ],
    [['--prefix', '{"id":3,"tenant":"t1"}'], [orderOf(3)]],
    [['--prefix', '{"tenant":"none"}'], []],
    [[...index, ...T1], byEmail],
    [[...index, ...T1, '--starts-with', 'user9'], byEmail.filter(({ email }) => email.startsWith('user9'))],
  ];
  for (const [flags, expected] of cases) {
    const live = await run(['rows', 'orders', ...flags]);
    assert.deepEqual([live.code, live.errors, rowsIn(live.output)], [0, '', expected], flags.join(' '));
    assert.equal((await runCommand(['rows', 'orders', ...flags, '--backup', backup])).output, live.output);
  }
  assert.deepEqual(rowsIn((await run(['rows', 'orders', '--by', 'email', ...T1])).output), byEmail);
  assert.match(
    (await run(['rows'])).output,
    /orders +key +tenant, id\n +index +email +tenant, email\n +events +key +at/,
  );
  assert.deepEqual(JSON.parse((await runCommand(['rows', '--backup', backup, '--json'])).output), [
    { name: 'orders', key: ['tenant', 'id'], indexes: [{ name: null, fields: ['tenant', 'email'], isUnique: false }] },
  ]);
  const refusals: [string[], RegExp][] = [
    [['order'], /there is no table 'order'; the tables are: orders/],
    [['zlayer/indexes'], /there is no table/],
    [['orders', '--by', 'mail'], /no index 'mail'.*Its indexes are: '(tenant,)?email'/],
    [['orders', '--prefix', '{"email":"a"}', '--csv'], /'tenant' must be a string or a number/],
    [['orders', '--prefix', '{}'], /'tenant' must be/],
    [['orders', '--prefix', 'null'], /'tenant' must be/],
    [['orders', '--from', '{"$Date":"2026-01-01T00:00Z"}'], /only strings, finite numbers/],
    [['--csv'], /need the name of a table/],
  ];
  for (const [args, message] of refusals) {
    for (const result of [await run(['rows', ...args]), await runCommand(['rows', ...args, '--backup', backup])]) {
      assert.deepEqual([result.code > 0, result.output], [true, '']);
      assert.match(result.errors, message);
    }
  }
  assert.match(
    (await runCommand(['rows', 'orders', '--by', 'email', '--backup', backup])).errors,
    /only by its fields/,
  );
  const bytes = readFileSync(backup);
  writeFileSync(backup, bytes.fill(7, bytes.length - 300, bytes.length - 290));
  const damaged = await runCommand(['rows', 'orders', '--backup', backup]);
  assert.deepEqual([damaged.code > 0, damaged.output], [true, '']);
});

test('old rows have the default of a field on a node, in a backup and in a directory', async (t) => {
  const { root, node, run, upgrade } = await startTableCluster(t);
  // `note` equals the key's `id` in every row, so a backup cannot tell which of them is in the key.
  await node.commands.add({ note: 1, ...orderOf(1) });
  const upgraded = await upgrade({ version: 2 });
  await until(async () => (await run(['rows', 'orders'])).output.includes('EUR'), 'version 2');
  await run(['backup', '--to', join(root, 'backup')]);
  await upgraded.shutdown();
  for (const path of ['backup', 'node-1']) {
    const args = ['rows', 'orders', '--prefix', '{"tenant":"t1","id":1}', '--backup', join(root, path)];
    const { output, errors } = await runCommand(args);
    assert.deepEqual(rowsIn(output), [{ ...orderOf(1), note: 1, currency: 'EUR' }], errors);
  }
});

test("users' text stays text in JSON lines and CSV, and a late field has its column", async (t) => {
  const { node, run } = await startTableCluster(t);
  const notes = ['=1+1', '-2', -2, 'a,"b"\r\nc', '\u001b[31m\u009b\r', -5n, new Date(0), { a: [1] }, '', null, true];
  await Promise.all(ORDERS.slice(0, 1100).map((order) => node.commands.add({ ...order, tenant: 'a' })));
  await Promise.all(notes.map((note, id) => node.commands.add({ tenant: 'b', id, email: 'e', note })));
  const { output } = await run(['rows', 'orders', '--csv']);
  assert.ok(output.startsWith('"tenant","id","email","note"\n"a",0,"user0@example.com",\n'), output.slice(0, 99));
  const cells = [`"'=1+1"`, `"'-2"`, '-2', '"a,""b""\r\nc"', '"\\u001b[31m\\u009b\\r"', '-5'];
  cells.push('"1970-01-01T00:00:00.000Z"', '"{""a"":[1]}"', '""', '', 'true');
  assert.ok(output.endsWith(cells.map((cell, id) => `"b",${id},"e",${cell}\n`).join('')), output.slice(-400));
  const json = await run(['rows', 'orders', '--prefix', '{"tenant":"b"}']);
  assert.doesNotMatch(json.output.replaceAll('\n', ''), /\p{Cc}/u);
  assert.deepEqual(
    rowsIn(json.output)
      .slice(0, 6)
      .map(({ note }) => note),
    [...notes.slice(0, 5), { $bigint: '-5' }],
  );
  const chosen = await run(['rows', 'orders', '--columns', 'id,mail', '--bom', '--limit', '1']);
  assert.deepEqual([chosen.output, chosen.errors], ['\ufeff"id","mail"\n0,\n', 'no row has a field named mail\n']);
});

test('a page of large rows ends early', async (t) => {
  const { node, run } = await startTableCluster(t);
  await Promise.all(ORDERS.slice(0, 20).map((order) => node.commands.add({ ...order, note: 'x'.repeat(300_000) })));
  const request = {
    method: 'POST',
    headers: { authorization: `Bearer ${tokenOf('admin')}` },
    body: '{"table":"orders"}',
  };
  const { items } = Object(await (await fetch(`http://${node.address}/raft/actions/readRows`, request)).json());
  assert.equal(Object(items).length, 4);
  assert.equal(rowsIn((await run(['rows', 'orders'])).output).length, 20);
});

test('only an admin reads rows or calls commands, and only the log has the audit of it', async (t) => {
  const { node, run, logged } = await startTableCluster(t);
  const commands = [['rows'], ['rows', 'orders', '--prefix', '{"tenant":"private"}'], ['call', 'log', '"password"']];
  for (const args of commands) {
    for (const role of ['monitor', 'read', 'write']) {
      const { code, errors } = await run(args, role);
      assert.deepEqual([code, /the call needs admin/.test(errors)], [1, true], errors);
    }
    assert.equal((await run(args)).code, 0);
  }
  assert.deepEqual(await node.queries.logged(), ['password']);
  const log = logged.join('\n');
  for (const action of [/listTables/, /readRows.*orders.*private/, /callCommands.*log.*count/]) {
    assert.match(log, new RegExp(`${action.source}.*requested by admin at .*ended with OK`));
  }
  assert.doesNotMatch(log, /password/);
  assert.doesNotMatch((await run(['status', '--json'], 'monitor')).output, /private|readRows|callCommands/);
  const headers = { authorization: `Bearer ${tokenOf('admin')}`, origin: `http://${node.address}` };
  const statusOf = async (action: string): Promise<number> =>
    (await fetch(`http://${node.address}/raft/actions/${action}`, { method: 'POST', headers })).status;
  assert.deepEqual([await statusOf('listTables'), await statusOf('callCommands')], [200, 403]);
});

test('a state in memory is refused with its replacement', async (t) => {
  const { folder, as } = await startAppCluster(t, 1, { isDurable: true });
  const backup = join(folder, 'backup');
  assert.equal((await runCommand(['call', 'put', '["a",1]', ...as('operator')])).code, 0);
  await runCommand(['backup', '--to', backup, ...as('operator')]);
  for (const source of [as('operator'), ['--backup', backup]]) {
    assert.match((await runCommand(['rows', ...source])).errors, /has no declared tables.*inspect --state/);
  }
});
