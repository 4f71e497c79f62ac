// wallet.ts
import Fastify, { type FastifyRequest } from 'fastify';
import {
  type AppNode,
  appBuilder,
  type CommandContext,
  httpError,
  httpStatus,
  isRejection,
  reject,
} from 'zlayer-consensus/app';
import { z } from 'zod';

type Role = 'reader' | 'admin';
interface Wallet {
  cents: number;
  readonly roles: Map<string, Role>;
  readonly audit: { atMs: number; caller: string; action: string; body: unknown }[];
}
const { command, query, define } = appBuilder(
  (): Wallet => ({ cents: 0, roles: new Map([['root', 'admin']]), audit: [] }),
);

function admit(roles: ReadonlyMap<string, Role>, caller: string, needed: Role) {
  const role = roles.get(caller);
  return role === needed || role === 'admin' ? role : reject({ code: 'FORBIDDEN', status: 403, needed });
}

function adminCommand<Input, Given, Result>(
  action: string,
  body: z.ZodType<Input, Given>,
  run: (wallet: Wallet, body: Input, context: CommandContext) => Result,
) {
  return command({
    input: z.object({ caller: z.string(), body }),
    run(wallet, { caller, body }, context) {
      const role = admit(wallet.roles, caller, 'admin');
      if (isRejection(role)) return role;
      // If `run` rejects, this entry is rolled back with its other changes.
      wallet.audit.push({ atMs: context.timeMs, caller, action, body });
      return run(wallet, body, context);
    },
  });
}

function guardedQuery<Result>(needed: Role, run: (wallet: { cents: number; audit: readonly unknown[] }) => Result) {
  return query({
    run(wallet, caller: string) {
      const role = admit(wallet.roles, caller, needed);
      return isRejection(role) ? role : run(wallet);
    },
  });
}

const book = adminCommand('book', z.object({ cents: z.int() }), (wallet, { cents }) => {
  if (wallet.cents + cents < 0) return reject({ code: 'OVERDRAWN', status: 409 });
  wallet.cents += cents;
  return wallet.cents;
});
const grant = adminCommand(
  'grant',
  z.object({ user: z.string(), role: z.enum(['reader', 'admin']) }),
  ({ roles }, body) => {
    roles.set(body.user, body.role);
  },
);
export const app = define({
  commands: { book, grant },
  queries: {
    cents: guardedQuery('reader', ({ cents }) => cents),
    audit: guardedQuery('admin', ({ audit }) => audit.slice(-100)),
  },
});

/** `authenticate` returns the caller's identity, or throws. */
export function createApi(node: AppNode<typeof app>, authenticate: (request: FastifyRequest) => string) {
  const http = Fastify().setErrorHandler((error, _request, reply) => {
    const status = httpStatus(error);
    if (status === 500) console.error(error);
    return reply.code(status).send(httpError(error));
  });
  const key = { type: 'string', minLength: 1, maxLength: 100 };
  const schema = { headers: { type: 'object', required: ['idempotency-key'], properties: { 'idempotency-key': key } } };
  http.post<{ Body: { cents: number } }>('/bookings', { schema }, async (request, reply) => {
    const caller = authenticate(request);
    const idempotencyKey = JSON.stringify([caller, request.headers['idempotency-key']]);
    const result = await node.commands.book({ caller, body: request.body }, { idempotencyKey });
    return reply.code(httpStatus(result)).send(result);
  });
  http.get('/cents', (request) => node.queries.cents(authenticate(request)));
  return http;
}
