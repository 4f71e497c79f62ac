/** Options in the place of a command's input, and queries that reject, on a node. See also the tests of groups. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder, httpStatus, reject } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';
import { z } from 'zod';
import { InvalidRequestError } from '../../src/base/errors.ts';
import { fromRemoteFailure, toRemoteFailure } from '../../src/codec/rpc/remote-error.ts';
import { failureOf, sameType } from './support.ts';

const createTags = () => [new Map([['at', new Date(5)]]), new Set([{ bytes: Buffer.from('a') }])];
const { command, query, define } = appBuilder(() => ({ sold: 0, owners: new Map([['a', 'Ada']]), tags: createTags() }));
const app = define({
  commands: {
    sell: command({ run: (shop, _input: unknown) => ++shop.sold }),
    parsed: command({ input: z.object({ idempotencyKey: z.string() }), run: (_shop, input) => input.idempotencyKey }),
    remove: command({ run: (shop, seat: string) => shop.owners.delete(seat) }),
  },
  queries: {
    owner: query({
      run: ({ owners, tags }, seat: string) => owners.get(seat) ?? reject({ code: 'NOT_FOUND', status: 404, tags }),
    }),
    closed: query({ run: () => reject({ code: 'CLOSED' }) }),
  },
});

test('options in the place of the input are refused, with the call to make', async () => {
  const cluster = await startTestCluster({ app, nodes: 1 });
  const { sell } = cluster.node(1).commands;
  const { signal } = new AbortController();
  for (const input of [{ idempotencyKey: 'a' }, { idempotencyKey: undefined, timeoutMs: 5, signal }]) {
    const message = /call sell\(undefined, \{ idempotencyKey \}\)/;
    await assert.rejects(cluster.run(sell(input)), { code: 'INVALID_REQUEST', message });
  }
  assert.equal(cluster.state(1).sold, 0);
});

test('an input may have an idempotencyKey if it has other properties, a schema or a second argument', async () => {
  const cluster = await startTestCluster({ app, nodes: 1 });
  const { sell, parsed } = cluster.node(1).commands;
  const input = { idempotencyKey: 'a' };
  const results = [sell({ ...input, item: 'pen' }), sell(input, {}), sell({ timeoutMs: 5 }), sell(null), parsed(input)];
  assert.deepEqual(
    (await cluster.run(Promise.all(results))).map(({ value }) => value),
    [1, 2, 3, 4, 'a'],
  );
});

test("the rejection of a query fails its call, with a copy of the reason and the reason's status", async () => {
  const cluster = await startTestCluster({ app, nodes: 1 });
  const { queries } = cluster.node(1);
  sameType<Awaited<ReturnType<typeof queries.owner>>, string>(true);
  assert.equal(await cluster.run(queries.owner('a')), 'Ada');
  const error = await cluster.run(failureOf(queries.owner('b')));
  assert.ok(error instanceof InvalidRequestError);
  assert.deepEqual(error.rejection, { code: 'NOT_FOUND', status: 404, tags: createTags() });
  assert.notEqual(error.rejection?.['tags'], cluster.state(1).tags);
  assert.equal(error.message, "the query 'owner' has rejected the call: NOT_FOUND");
  assert.deepEqual([httpStatus(error), httpStatus(await cluster.run(failureOf(queries.closed())))], [404, 422]);
});

test('the rejection of a query ends its watch', async () => {
  const cluster = await startTestCluster({ app, nodes: 1 });
  const { queries, commands } = cluster.node(1);
  const results = queries.owner.watch('a')[Symbol.asyncIterator]();
  assert.equal((await cluster.run(results.next())).value, 'Ada');
  await cluster.run(commands.remove('a'));
  assert.equal(httpStatus(await cluster.run(failureOf(results.next()))), 404);
});

test('a rejection travels in the form that release 0.11.0 accepts and relays, or names why it cannot', () => {
  const thrown = { name: 'Rejection', message: 'no', fields: { code: 'NO' } };
  const send = (more: object) => toRemoteFailure(new InvalidRequestError(thrown, { code: 'NO', ...more }));
  const more = { at: new Date(5), cents: 7n };
  const failure = JSON.parse(JSON.stringify(send(more)));
  assert.deepEqual(
    [failure.code, Object.keys(failure.details), Object.keys(failure.details.thrown)],
    ['INVALID_REQUEST', ['thrown'], ['name', 'message', 'fields']],
  );
  const received = fromRemoteFailure(failure, { peerAddr: 'the node' });
  assert.deepEqual([Object(received)['rejection'], Object(received)['thrown']], [{ code: 'NO', ...more }, thrown]);
  assert.equal(send({ retry: () => undefined }).code, 'SERIALIZATION');
  assert.equal(send({ text: 'x'.repeat(65_536) }).code, 'PAYLOAD_TOO_LARGE');
});
