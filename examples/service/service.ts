/** A rate limiter with cron jobs and webhooks. Run `node examples/service/service.ts ID` with 1, 2 and 3. */
import { Cron } from 'croner';
import Fastify from 'fastify';
import { startNode, stopOnSignals } from 'zlayer-consensus';
import { appBuilder, httpError, httpStatus, reject } from 'zlayer-consensus/app';
import { z } from 'zod';

const { command, effect, define } = appBuilder(() => new Map<string, number>());
const webhook = effect({
  async run({ url, atMs }: { url: string; atMs: number | undefined }, { key, signal }) {
    const response = await fetch(url, { method: 'POST', headers: { 'idempotency-key': key }, body: `${atMs}`, signal });
    if (!response.ok) throw new Error(`the receiver responded with ${response.status}`);
  },
});
const reset = command({ run: (hits, user: string) => hits.delete(user) });
const hit = command({
  input: z.object({ user: z.string().min(1).max(100) }),
  run(hits, { user }, { schedule }) {
    const count = (hits.get(user) ?? 0) + 1;
    if (count > 100) return reject({ code: 'RATE_LIMITED', status: 429 });
    if (count === 1) schedule(`reset/${user}`, reset, user, { afterMs: 60_000 });
    hits.set(user, count);
    return { remaining: 100 - count };
  },
});
const Job = z.object({ name: z.string().max(100), cron: z.string().refine((cron) => new Cron(cron)), url: z.url() });
const runJob = command({
  nextTime: ({ cron }: z.infer<typeof Job>, afterMs) => new Cron(cron).nextRun(new Date(afterMs)),
  run: (_hits, { url }, { emit, timer }) => emit(webhook, { url, atMs: timer?.atMs }),
});
const addJob = command({
  input: Job,
  run: (_hits, job, { schedule }) => schedule(`job/${job.name}`, runJob, job, { recurring: true }),
});
const app = define({ commands: { hit, addJob }, internalCommands: { reset, runJob }, effects: { webhook } });

const id = Number(process.argv[2]);
const { PEERS = '127.0.0.1:9001,127.0.0.1:9002,127.0.0.1:9003', PORT, DATA } = process.env;
const peers = PEERS.split(',');
const directory = `${DATA || 'data'}/service-${id}`;
const node = await startNode({ id, address: peers[id - 1] ?? '', peers, directory, app });
const http = Fastify().setErrorHandler((error, _request, reply) => {
  const status = httpStatus(error);
  if (status === 500) console.error(error);
  return reply.code(status).send(httpError(error));
});
http.post<{ Params: { user: string } }>('/hits/:user', async ({ params, headers }, reply) => {
  const result = await node.commands.hit(params, { idempotencyKey: headers['idempotency-key']?.toString() });
  return reply.code(httpStatus(result)).send(result);
});
http.post<{ Body: z.input<typeof Job> }>('/jobs', ({ body }) => node.commands.addJob(body));
stopOnSignals(node, { server: http.server });
console.log(`listening on ${await http.listen({ host: '127.0.0.1', port: Number(PORT || 8000 + id) })}`);
