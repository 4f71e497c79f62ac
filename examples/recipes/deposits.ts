// deposits.ts
import Fastify, { type FastifyRequest } from 'fastify';
import { type AppNode, httpError, httpStatus } from 'zlayer-consensus/app';
import type { app } from './app.ts';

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
  http.post<{ Body: { cents: number; reference: string } }>('/deposits', { schema }, async (request, reply) => {
    const user = authenticate(request);
    // All callers share the keys of a command, so one caller must not be able to use another's.
    const idempotencyKey = JSON.stringify([user, request.headers['idempotency-key']]);
    const result = await node.commands.deposit({ ...request.body, to: user }, { idempotencyKey });
    return reply.code(httpStatus(result)).send(result);
  });
  return http;
}
