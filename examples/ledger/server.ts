// Runs one node, and serves the ledger over HTTP. It authenticates nobody, so add that before you expose it.
import Fastify, { type FastifyReply } from 'fastify';
import { startNode, stopOnSignals } from 'zlayer-consensus';
import { type AppNode, httpError, httpStatus } from 'zlayer-consensus/app';
import { app } from './app.ts';
import { readSettings } from './environment.ts';

const settings = readSettings();
const http = Fastify().setErrorHandler((error, _request, reply) => {
  const status = httpStatus(error);
  if (status === 500) console.error(error);
  return reply.code(status).send(httpError(error));
});

// The command's schema checks the body. A retry with the same key gets the first result, and moves no money again.
type Commands = AppNode<typeof app>['commands'];
type Post<Name extends keyof Commands> = { Body: Parameters<Commands[Name]>[0]; Headers: KeyHeader };
type KeyHeader = { 'idempotency-key'?: string };
const keyOf = (headers: KeyHeader) => ({ idempotencyKey: headers['idempotency-key'] });
const send = (reply: FastifyReply, result: unknown) => reply.code(httpStatus(result)).send(result);

http.post<Post<'open'>>('/accounts', async ({ body, headers }, reply) =>
  send(reply, await node.commands.open(body, keyOf(headers))),
);
http.post<Post<'deposit'>>('/deposits', async ({ body, headers }, reply) =>
  send(reply, await node.commands.deposit(body, keyOf(headers))),
);
http.post<Post<'transfer'>>('/transfers', async ({ body, headers }, reply) =>
  send(reply, await node.commands.transfer(body, keyOf(headers))),
);
http.get<{ Querystring: { email: string } }>('/accounts', ({ query }) => node.queries.accountOf(query.email));
http.get<{ Params: { account: string }; Querystring: { limit?: string; cursor?: string } }>(
  '/accounts/:account/entries',
  ({ params, query }) => node.queries.statement({ ...query, ...params }),
);
http.get('/leader', () => node.metrics().currentLeader);

const starting = startNode({ ...settings.node, app });
stopOnSignals(starting, { server: http.server });
export const node = await starting;
const url = await http.listen(settings.http);
console.log(`node ${node.nodeId} serves ${url}`);
