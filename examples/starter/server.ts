// server.ts: runs one node, and serves the application over HTTP.
import Fastify from 'fastify';
import { startNode, stopOnSignals } from 'zlayer-consensus';
import { httpStatus } from 'zlayer-consensus/app';
import { app } from './app.ts';
import { readSettings } from './environment.ts';

const settings = readSettings();
const http = Fastify().setErrorHandler((error, _request, reply) => reply.code(httpStatus(error)).send(error));
http.put<{ Params: { seat: string; buyer: string } }>('/seats/:seat/:buyer', async ({ params }, reply) => {
  const result = await node.commands.book(params);
  return reply.code(httpStatus(result)).send(result);
});
http.get('/seats', () => node.queries.list());
http.get('/leader', () => node.metrics().currentLeader);

// The first start waits for the peers, and a signal must end that too.
let isStarted = false;
http.addHook('onRequest', async (_request, reply) => (isStarted ? undefined : reply.code(503).send()));
stopOnSignals(async () => isStarted && (await node.shutdown()), { server: http.server });

// The node starts last, so that its /readyz succeeds only when the application serves.
const url = await http.listen(settings.http);
const node = await startNode({ ...settings.node, app });
isStarted = true;
// After a fatal error, the process ends so that its supervisor restarts it.
node.signal.addEventListener('abort', () => node.metrics().stopped?.code === 'FATAL' && http.close());
console.log(`node ${node.nodeId} serves ${url}`);
