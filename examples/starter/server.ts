// server.ts: runs one node, and serves the application over HTTP.
import Fastify from 'fastify';
import { startNode, stopOnSignals } from 'zlayer-consensus';
import { httpError, httpStatus } from 'zlayer-consensus/app';
import { app } from './app.ts';
import { readSettings } from './environment.ts';

const settings = readSettings();
const http = Fastify().setErrorHandler((error, _request, reply) => {
  const status = httpStatus(error);
  if (status === 500) console.error(error);
  return reply.code(status).send(httpError(error));
});
http.put<{ Params: { seat: string; buyer: string } }>('/seats/:seat/:buyer', async ({ params }, reply) => {
  const result = await node.commands.book(params);
  return reply.code(httpStatus(result)).send(result);
});
http.get('/seats', () => node.queries.list());
http.get('/leader', () => node.metrics().currentLeader);

const starting = startNode({ ...settings.node, app });
stopOnSignals(starting, { server: http.server });
export const node = await starting;
const url = await http.listen(settings.http);
console.log(`node ${node.nodeId} serves ${url}`);
