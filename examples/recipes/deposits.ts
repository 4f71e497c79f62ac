// deposits.ts
import Fastify, { type FastifyRequest } from 'fastify';
import { type AppNode, appBuilder, httpError, httpStatus } from 'zlayer-consensus/app';
import { z } from 'zod';

const { command, define } = appBuilder(() => new Map<string, number>());
const deposit = command({
  input: z.object({ user: z.string(), cents: z.int().positive() }),
  run(balances, { user, cents }) {
    const balance = (balances.get(user) ?? 0) + cents;
    balances.set(user, balance);
    return { balance };
  },
});
export const app = define({ commands: { deposit } });

/** `authenticate` returns the caller's identity, or throws. */
export function createApi(node: AppNode<typeof app>, authenticate: (request: FastifyRequest) => string) {
  const http = Fastify().setErrorHandler((error, _request, reply) => {
    const status = httpStatus(error);
    if (status === 500) console.error(error);
    return reply.code(status).send(httpError(error));
  });
  const key = { type: 'string', minLength: 1, maxLength: 100 };
  const schema = {
    headers: { type: 'object', required: ['idempotency-key'], properties: { 'idempotency-key': key } },
    body: { type: 'object' },
  };
  http.post<{ Body: { cents: number } }>('/deposits', { schema }, async (request, reply) => {
    const user = authenticate(request);
    // All callers share the keys of a command, so one caller must not be able to use another's.
    const idempotencyKey = JSON.stringify([user, request.headers['idempotency-key']]);
    const result = await node.commands.deposit({ user, cents: request.body.cents }, { idempotencyKey });
    return reply.code(httpStatus(result)).send(result);
  });
  return http;
}
