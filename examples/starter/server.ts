// server.ts
import Fastify from 'fastify';
import { startNode, stopOnSignals } from 'zlayer-consensus';
import { appBuilder, httpStatus, reject } from 'zlayer-consensus/app';
import { z } from 'zod';

// The replicated state maps each seat to its buyer. Only commands change it.
interface State {
  readonly seats: Map<string, string>;
}
const { command, query, define } = appBuilder((): State => ({ seats: new Map() }));
const Booking = z.object({ seat: z.string().max(10), buyer: z.string().max(100) });

const book = command({
  input: Booking,
  run({ seats }, { seat, buyer }) {
    const owner = seats.get(seat);
    if (owner !== undefined) return reject({ code: 'TAKEN', status: 409, owner });
    seats.set(seat, buyer);
    return { sold: seats.size };
  },
});
const list = query({ run: ({ seats }) => Object.fromEntries(seats) });
const app = define({ commands: { book }, queries: { list } });

// Each process runs one node: 1, 2 or 3.
const id = Number(process.argv[2]);
const node = await startNode({
  id,
  address: `127.0.0.1:900${id}`,
  peers: ['127.0.0.1:9001', '127.0.0.1:9002', '127.0.0.1:9003'],
  directory: `data/node-${id}`,
  app,
});

const http = Fastify().setErrorHandler((error, _request, reply) => reply.code(httpStatus(error)).send(error));
http.put<{ Params: z.input<typeof Booking> }>('/seats/:seat/:buyer', async ({ params }, reply) => {
  const result = await node.commands.book(params);
  return reply.code(httpStatus(result)).send(result);
});
http.get('/seats', () => node.queries.list());
http.get('/leader', () => node.metrics().currentLeader);
http.get('/ready', (_request, reply) => reply.code(node.health().ready ? 200 : 503).send());

stopOnSignals(() => node.shutdown(), { server: http.server });
console.log(`node ${id} serves ${await http.listen({ host: '127.0.0.1', port: Number(`800${id}`) })}`);
