/** The rule of docs/reference/conventions.md on inputs: a call uses its input as it was when the call was made. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startNode } from 'zlayer-consensus';
import { appBuilder, type Schema } from 'zlayer-consensus/app';
import { ConsensusClient } from 'zlayer-consensus/client';
import { KeysClient, startCoordination } from 'zlayer-coordination';
import { GroupClient, startHost } from 'zlayer-groups';
import { openDatabase, sql } from 'zlayer-sqlite';
import { z } from 'zod';
import { firstOf, nodeOptions } from './subjects.ts';

interface Input {
  readonly items: { count: number }[];
  readonly at: Date;
  readonly bytes: Uint8Array;
}

function show({ items, at, bytes }: Input): string {
  return `${items[0]?.count} ${at.getTime()} ${bytes[0]}`;
}

/** Makes two calls with one object, which it changes after each. A call must resolve with `show` of its input. */
async function assertCopies(name: string, call: (input: Input) => Promise<unknown>): Promise<void> {
  const item = { count: 1 };
  const input = { items: [item], at: new Date(1), bytes: Uint8Array.of(1) };
  const results = [2, 3].map((next) => {
    const result = call(input);
    item.count = next;
    input.at.setTime(next);
    input.bytes.fill(next);
    return result;
  });
  assert.deepEqual(await Promise.all(results), ['1 1 1', '2 2 2'], name);
}

/** Each returns the object that it was given. */
const SCHEMAS: Readonly<Record<string, { readonly input?: Schema<Input, Input> }>> = {
  none: {},
  synchronous: { input: { '~standard': { version: 1, validate: (value) => ({ value: Object(value) }) } } },
  asynchronous: { input: { '~standard': { version: 1, validate: async (value) => ({ value: Object(value) }) } } },
  zod: { input: z.custom<Input>() },
};

for (const [name, schema] of Object.entries(SCHEMAS)) {
  const { command, query, define } = appBuilder(() => ({}));
  const handler = { ...schema, run: (_state: unknown, input: Input) => show(input) };
  const app = define({ commands: { show: command(handler) }, queries: { show: query(handler) } });

  test(`commands, queries and watches of nodes, groups and their clients (schema: ${name})`, async (t) => {
    const node = await startNode({ ...(await nodeOptions()), app });
    const host = await startHost({ ...(await nodeOptions()), kinds: { app } });
    const client = new ConsensusClient({ endpoints: [node.address] });
    const groups = new GroupClient<{ app: typeof app }>({ endpoints: [host.node.address] });
    t.after(async () => {
      await Promise.all([client.close(), groups.close()]);
      await Promise.all([node.shutdown(), host.shutdown()]);
    });
    const callers = {
      node,
      client: client.app<typeof app>(),
      host: host.group('app', 'a'),
      groups: groups.group('app', 'b'),
    };
    for (const [caller, { commands, queries }] of Object.entries(callers)) {
      await assertCopies(`${caller}: command`, async (input) => (await commands.show(input)).value);
      await assertCopies(
        `${caller}: command with a key`,
        async (input) => (await commands.show(input, { idempotencyKey: caller + show(input) })).value,
      );
      await assertCopies(`${caller}: query`, (input) => queries.show(input));
      await assertCopies(`${caller}: watch`, (input) => firstOf(queries.show.watch(input)));
    }
  });
}

test('the untyped calls of a node and its client', async (t) => {
  const run = (_state: unknown, input: Input): string => show(input);
  const node = await startNode({ ...(await nodeOptions()), initialState: () => ({}), apply: run });
  node.onQuery(run);
  node.onCall(show);
  const client = new ConsensusClient<Input, string>({ endpoints: [node.address] });
  t.after(() => client.close().then(() => node.shutdown()));
  for (const [name, caller] of Object.entries({ node, client })) {
    await assertCopies(`${name}: propose`, (input) => caller.propose(input));
    await assertCopies(`${name}: session`, (input) => caller.session().propose(input));
    await assertCopies(`${name}: query`, (input) => caller.query(input));
    await assertCopies(`${name}: call`, (input) => caller.call(input));
    await assertCopies(`${name}: watch`, (input) => firstOf(caller.watchQuery(input)));
  }
});

test('the values of coordination, on a node and on a client', async (t) => {
  const coordination = await startCoordination(await nodeOptions());
  const client = new KeysClient({ endpoints: [coordination.node.address] });
  t.after(() => client.close().then(() => coordination.shutdown()));
  for (const [name, keys] of Object.entries({ coordination, client })) {
    const value = Uint8Array.of(1);
    const writes = [
      keys.put(`${name}/put`, value),
      keys.txn({ compare: [], success: [{ type: 'put', key: `${name}/txn`, value }], failure: [] }),
    ];
    value.fill(2);
    await Promise.all(writes);
    assert.deepEqual(
      (await keys.list(`${name}/`)).map((item) => item.value[0]),
      [1, 1],
      name,
    );
  }
});

test('the values and the watched tables of a database', async (t) => {
  const migrations = { '001': 'CREATE TABLE item (body BLOB)' };
  const database = await openDatabase({ ...(await nodeOptions()), migrations });
  t.after(() => database.close());
  const [tables, body] = [['item'], Uint8Array.of(1)];
  const changes = database.watch(tables, { from: database.position });
  const writing = database.write<{ body: string }>(sql`INSERT INTO item VALUES (${body}) RETURNING hex(body) AS body`);
  tables.fill('missing');
  body.fill(2);
  assert.equal((await writing)[0]?.body, '01');
  assert.deepEqual((await firstOf(changes))?.tables, ['item']);
});
