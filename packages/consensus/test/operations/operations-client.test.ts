/** What the client of the command lines makes of a server's responses. */
import assert from 'node:assert/strict';
import { createServer, type OutgoingHttpHeaders } from 'node:http';
import { type TestContext, test } from 'node:test';
import { PROOF_HEADER, REFUSED } from '../../src/adapters/network/http/token-proof.ts';
import { HttpStatusError, OperationsClient, ResponseError } from '../../src/operations/system/operations-client.ts';
import { pretendServersRemote, serveFor } from '../adapters/network/http/token-servers.ts';

interface Reply {
  readonly status?: number;
  readonly headers?: OutgoingHttpHeaders;
  readonly body?: string;
}

/** Starts a server that answers each request for a status with `ofStatus`, and each action with `ofAction`. */
async function connect(t: TestContext, ofStatus: Reply, ofAction: Reply = {}, token: string | null = null) {
  const paths: unknown[] = [];
  const server = createServer((request, response) => {
    paths.push(request.url);
    const { status = 200, headers, body = '{}' } = request.method === 'GET' ? ofStatus : ofAction;
    response.writeHead(status, { 'content-type': 'application/json', ...headers }).end(body);
  });
  const url = new URL(`http://${await serveFor(t, server)}`);
  return { paths, client: new OperationsClient({ url, token, certificates: {} }, t.signal) };
}

const failure = (code: string): string => JSON.stringify({ error: { code, message: 'it failed' } });

test("an error keeps a code of the library, and any other server's error keeps its status", async (t) => {
  const errorOf = async (status: number, body: string) =>
    await (await connect(t, {}, { status, body })).client.runAction('a', {}).catch((error) => error);
  const busy = await errorOf(503, failure('BUSY'));
  assert.ok(busy instanceof ResponseError);
  assert.equal(busy.code, 'BUSY');
  for (const [status, body, message] of [
    [403, failure('AccessDenied'), /it failed: access is read-only without a token/],
    [401, failure('toString'), /it failed: pass --token-file/],
    [502, '<html>', /HTTP status 502; check that this is a zlayer-consensus node$/],
    [404, '{}', /HTTP status 404/],
    [300, '{}', /HTTP status 300/],
  ] as const) {
    const error = await errorOf(status, body);
    assert.ok(error instanceof HttpStatusError, body);
    assert.equal(error.statusCode, status);
    assert.match(error.message, message);
  }
});

test('after an action, the client knows whether the node is a host of groups', async (t) => {
  for (const status of [{}, { isCatalogue: true }]) {
    const { client } = await connect(t, { body: JSON.stringify(status) });
    await client.runAction('a', {});
    assert.equal(client.isCatalogue, 'isCatalogue' in status);
  }
});

test('a node without the token gets an action on loopback, but not from another machine', async (t) => {
  const start = () => connect(t, { headers: { [PROOF_HEADER]: REFUSED } }, { body: '7' }, 'the-token-of-the-operator');
  assert.equal(await (await start()).client.runAction('a', {}), 7);
  pretendServersRemote(t);
  const { client, paths } = await start();
  await assert.rejects(client.runAction('a', {}), { code: 'UNAUTHENTICATED', message: /has no token/ });
  assert.deepEqual(paths, ['/raft/status']);
});
