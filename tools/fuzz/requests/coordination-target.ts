/** Sends mutated proposals, queries and calls to a node of coordination. */
import assert from 'node:assert/strict';
import { startNode } from 'zlayer-consensus';
import { ConsensusClient } from 'zlayer-consensus/client';
import {
  type AuthorizeKeys,
  type Comparison,
  type Coordination,
  type Operation,
  startCoordination,
} from 'zlayer-coordination';
import {
  coordinate,
  diskStateMachine,
  memoryStateMachine,
  type Request,
  type Response,
  type SingleRequest,
  storeApp,
} from 'zlayer-coordination/store';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { storeNodeOf } from '../../../test/support/store-node.ts';
import type { FuzzTarget } from '../run/target.ts';
import { type Call, type Reply, replyOf, requestTarget, type SubjectOptions, TOKENS } from './request-frames.ts';
import {
  bytesOf,
  contentOf,
  OWN_PREFIX,
  randomKey,
  randomLease,
  randomRange,
  StoreChecker,
  TTL_MS,
} from './store-checker.ts';

/** A watch without events ends after half of this time. */
const POLL_TIMEOUT_MS = 40;

const authorizeKeys: AuthorizeKeys = (_identity, access) =>
  access.type === 'lease' || (access.type === 'keys' && access.prefix.startsWith(OWN_PREFIX));

export const target: FuzzTarget = requestTarget({
  sources: ['coordination/src/core', 'coordination/src/client'],
  // The hook refuses most malformed requests before the leader's own checks see them.
  variants: ['confined', 'unconfined', 'unconfined in memory'],
  async start(options, variant) {
    const isConfined = variant === 'confined';
    const isInMemory = variant === 'unconfined in memory';
    const keys = await (isInMemory
      ? startInMemory(options)
      : startCoordination({ ...options, ...(isConfined && { authorizeKeys }) }));
    const node = storeNodeOf(keys);
    const store = new StoreChecker(node);
    const client = new ConsensusClient({ endpoints: [options.address], authToken: TOKENS.confined, timeoutMs: 30_000 });
    return {
      node,
      populate: () => store.populate(),
      validCall: (random) => validCall(random, store.revision),
      async send(call) {
        const { outcome, value } = await store.check(() => send(client, call), isConfined);
        // A store in memory cannot roll back, so `apply` must never throw.
        assert.notEqual(Object(value).code, 'APPLY_FAILED', String(Object(value).message));
        return outcome;
      },
      read: async () => store.read(),
      createStateMachine: (directory) => (isInMemory ? memoryStateMachine() : diskStateMachine({ directory })),
      ...(isInMemory && { contentOf }),
      stop: () => client.close().then(() => keys.shutdown()),
    };
  },
});

/** Keeps the keys in memory, but the log on disk, so that the node can restart. */
async function startInMemory(options: SubjectOptions): Promise<Coordination> {
  const state = memoryStateMachine();
  const node = await startNode<unknown, Request, Response>({ ...options, app: storeApp(state) });
  return coordinate(node, state, { logger: options.logger });
}

async function send(client: ConsensusClient<unknown, unknown>, { method, request }: Call): Promise<Reply> {
  const reply = await replyOf(() => {
    if (method === 'propose' || method === 'query') {
      return client[method](request);
    }
    const { type } = Object(request);
    const isPoll = type === 'watch' || type === 'when-first';
    return client.call(request, isPoll ? { timeoutMs: POLL_TIMEOUT_MS } : {});
  });
  return isRejection(reply.value) ? { ...reply, outcome: 'rejected' } : reply;
}

function isRejection(response: unknown): boolean {
  const { type, responses } = Object(response);
  return type === 'batch' ? Array.isArray(responses) && responses.every(isRejection) : type === 'rejected';
}

function validCall(random: SeededRandom, newestRevision: number): Call {
  const revision = Math.max(1, newestRevision - random.below(10));
  const requests = [simpleOperation(random, revision), leaseOrCompaction(random, revision)];
  switch (random.weighted({ single: 5, transaction: 5, batch: 4, query: 2, call: 1 })) {
    case 'single':
      return { method: 'propose', request: random.pick(requests) };
    case 'transaction':
      return { method: 'propose', request: transaction(random, revision) };
    case 'batch':
      return { method: 'propose', request: { type: 'batch', requests } };
    case 'query':
      return { method: 'query', request: random.pick([range, transaction])(random, revision) };
    case 'call':
      return {
        method: 'call',
        request: random.pick([
          { type: 'revision' },
          { type: 'renew', leases: [randomLease(random)] },
          { type: 'lease-left', lease: randomLease(random) },
          { type: 'when-first', prefix: OWN_PREFIX, key: `${OWN_PREFIX}1` },
          { type: 'watch', request: { ...randomRange(random), fromRevision: 2, withPrevious: true }, skippedEvents: 0 },
        ]),
      };
  }
}

function leaseOrCompaction(random: SeededRandom, revision: number): SingleRequest {
  const lease = randomLease(random);
  return random.pick<SingleRequest>([
    { type: 'grant', lease, ttlMs: TTL_MS, put: { key: randomKey(random), value: bytesOf('leased') } },
    { type: 'renew', leases: [lease] },
    { type: 'revoke', lease, keysPerStep: random.integer(1, 9) },
    { type: 'compact', revision },
  ]);
}

function range(random: SeededRandom, revision: number): Operation {
  const sortBy = random.pick(['key', 'value', 'version'] as const);
  return {
    type: 'range',
    ...randomRange(random),
    ...(random.chance(0.5) && { revision, sortBy, limit: 3, withCount: true }),
  };
}

function simpleOperation(random: SeededRandom, revision: number): Operation {
  const keys = randomRange(random);
  const { key } = keys;
  const value = random.chance(0.1) ? null : bytesOf('value');
  return random.pick<Operation>([
    range(random, revision),
    { type: 'put', key, value },
    { type: 'put', key, value, withPrevious: true },
    { type: 'put', key, value, lease: randomLease(random) },
    {
      type: 'delete',
      ...keys,
      withPrevious: true,
      ...(random.chance(0.3) && { keysPerStep: 1 }),
    },
  ]);
}

function transaction(random: SeededRandom, revision: number): Operation {
  const operations = (length: number): readonly Operation[] =>
    Array.from({ length }, () => (random.chance(0.15) ? transaction : simpleOperation)(random, revision));
  const comparisons: readonly Comparison[] = [
    { ...randomRange(random), field: 'modRevision', is: '<', operand: revision },
    { ...randomRange(random), field: 'value', is: '=', operand: bytesOf('value') },
    { ...randomRange(random), field: 'lease', is: '!=', operand: randomLease(random) },
  ];
  return {
    type: 'transaction',
    compare: random.subset(comparisons, 0.2),
    success: operations(random.integer(1, 2)),
    failure: operations(random.below(2)),
    ...(random.chance(0.2) && { keysPerStep: 1 }),
  };
}
