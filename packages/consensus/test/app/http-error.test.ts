import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NotLeaderError } from 'zlayer-consensus';
import { appBuilder, httpError, reject } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';
import { z } from 'zod';
import { failureOf } from './support.ts';

const { command, query, define } = appBuilder(() => ({}));

test("a caller sees a query's own rejection, and why an input is invalid, but nothing about the log", async () => {
  const app = define({
    commands: { book: command({ input: z.object({ seat: z.string().max(2, 'too long') }), run: () => 1 }) },
    queries: { owner: query({ run: (_state, seat: string) => reject({ code: 'NO_SEAT', status: 404, seat }) }) },
  });
  const cluster = await startTestCluster({ app, nodes: 1 });
  const { commands, queries } = cluster.node(1);
  assert.deepEqual(httpError(await failureOf(cluster.run(queries.owner('A1')))), {
    ok: false,
    error: { code: 'NO_SEAT', status: 404, seat: 'A1' },
  });
  const invalid = await failureOf(cluster.run(commands.book({ seat: 'A100' })));
  assert.deepEqual(httpError(invalid).error, {
    code: 'INVALID_REQUEST',
    message: "the input of 'book' does not match its schema: seat: too long",
    issues: [{ path: 'seat', message: 'too long' }],
  });
  assert.doesNotMatch(invalid.message, /append/);
});

test('a caller sees no message that is meant for operators', () => {
  const notLeader = new NotLeaderError(1, 2, { addr: '10.0.0.2:9000' });
  assert.deepEqual(httpError(notLeader).error, { code: 'NOT_LEADER', retry: 'safe' });
  for (const bug of [Object.assign(new Error('cannot open /etc/secret'), { code: 'ENOENT' }), null, 'a text']) {
    assert.deepEqual(httpError(bug).error, { code: 'INTERNAL' });
  }
});

test("a caller sees a framework's refusal", () => {
  const refusal = Object.assign(new Error('the body is empty'), { code: 'FST_EMPTY', statusCode: 400 });
  assert.deepEqual(httpError(refusal).error, { code: 'FST_EMPTY', message: 'the body is empty' });
});
