/** Sends mutated commands, queries, and requests of timers and effects to an application in memory or in LMDB. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { startNode } from 'zlayer-consensus';
import { appBuilder, type NodeApp, type OperatorApi } from 'zlayer-consensus/app';
import { ConsensusClient } from 'zlayer-consensus/client';
import type { Authorize } from 'zlayer-consensus/ports';
import { lmdbApp, type StateReadTransaction, type StateTransaction } from 'zlayer-consensus-lmdb';
import type { FuzzTarget } from '../run/target.ts';
import { fuzzedApp, IN_MEMORY, PROTECT, PROTECTED, validAppCall } from './fuzzed-app.ts';
import { assertNoSecret, replyOf, requestTarget, TOKENS } from './request-frames.ts';

const inMemory = fuzzedApp(
  appBuilder(() => new Map<string, unknown>()),
  IN_MEMORY,
);
const onDisk = fuzzedApp(appBuilder<StateTransaction, StateReadTransaction>(), {
  put: (state, name, value) => state.table('values').put(name, value),
  // Safe: this is the view of the application's queries.
  get: (view, name) => (view as StateReadTransaction).table('values').get(name),
});

const authorize: Authorize = (_identity, { argument }) =>
  Object(argument)['command'] !== 'protect' && Object(argument)['query'] !== 'reveal';

export const target: FuzzTarget = requestTarget<(directory: string) => NodeApp<unknown, unknown>>({
  sources: ['consensus/src/app'],
  variants: [() => inMemory, (directory) => lmdbApp(onDisk, { directory })],
  async start(options, appIn) {
    const node = await startNode({ ...options, authorize, app: appIn(join(options.directory, 'state')) });
    // Safe: the node of every application has this API.
    const { timers } = node as typeof node & OperatorApi;
    const client = new ConsensusClient({ endpoints: [options.address], authToken: TOKENS.confined, timeoutMs: 30_000 });
    const readProtected = () => Promise.all([node.query({ query: 'reveal' }), timers.get(PROTECTED)]);
    return {
      node,
      async populate() {
        await node.propose(PROTECT);
      },
      validCall: validAppCall,
      async send({ method, request }) {
        const before = await readProtected();
        const reply = await replyOf(() => (method === 'query' ? client.query(request) : client.propose(request)));
        assertNoSecret(reply);
        assert.deepEqual(await readProtected(), before, 'a confined client has changed foreign data');
        return reply.outcome;
      },
      read: () => Promise.all([node.query({ query: 'get' }), readProtected()]),
      createStateMachine: (directory) => appIn(directory).instantiate().stateMachine,
      stop: () => client.close().then(() => node.shutdown()),
    };
  },
});
