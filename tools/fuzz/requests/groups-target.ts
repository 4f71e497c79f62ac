/** Sends a host mutated operations, from which it builds the requests of its catalogue, and mutated requests for groups. */

import assert from 'node:assert/strict';
import { ConsensusClient } from 'zlayer-consensus/client';
import type { Authorize } from 'zlayer-consensus/ports';
import { MemStateMachine } from 'zlayer-consensus/storage/memory';
import { GroupClient, memoryKind, startHost } from 'zlayer-groups';
import type { ReadPart } from '../../../packages/groups/src/backup/protocol.ts';
import {
  applyToCatalogue,
  type CatalogueState,
  initialCatalogue,
} from '../../../packages/groups/src/catalogue/catalogue-state.ts';
import type { Operations } from '../../../packages/groups/src/client/protocol.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { until } from '../../../test/support/until.ts';
import type { FuzzTarget } from '../run/target.ts';
import { assertNoSecret, type Call, replyOf, requestTarget, SECRET, TOKENS } from './request-frames.ts';

/** Each group stores its last request, and responds with the one before. */
const cell = memoryKind({
  initialState: (): { value: unknown } => ({ value: null }),
  apply(state, request: unknown) {
    const { value } = state;
    state.value = request;
    return value;
  },
  query: (state, _query: unknown) => state.value,
});

const authorize: Authorize = ({ role }, { group }) => role === 'admin' || (group?.key.startsWith('own') ?? true);

const LIMIT = { timeoutMs: 10_000 };

export const target: FuzzTarget = requestTarget({
  sources: ['groups/src/catalogue', 'groups/src/backup', 'groups/src/host'],
  variants: ['confined', 'admin'],
  async start(options, credential) {
    const host = await startHost({ ...options, authorize, kinds: { cell }, replicationFactor: 1 });
    const { node, catalogue } = host.parts;
    const endpoints = [options.address];
    const admin = new ConsensusClient({ endpoints, authToken: TOKENS.admin, timeoutMs: 30_000 });
    const client = new ConsensusClient({ endpoints, authToken: TOKENS[credential] });
    const groups = new GroupClient<{ cell: typeof cell }>({ endpoints, authToken: TOKENS[credential] });
    const readGroups = (isWanted: (key: string) => boolean) => {
      const records = [...catalogue.state.groups.values()].filter(({ key }) => isWanted(key));
      return Promise.all(records.map(async (record) => [record, await host.group('cell', record.key).query(null)]));
    };
    const readForeign = () => (credential === 'admin' ? null : readGroups((key) => !key.startsWith('own')));
    let backup: ReadPart;
    return {
      node,
      async populate() {
        await host.group('cell', 'other').propose(SECRET);
        await host.group('cell', SECRET).propose(SECRET);
        await host.group('cell', 'own1').propose('value');
        backup = await admin.call({ operation: 'read-snapshot', kind: 'cell', key: 'own1', ...FROM_START });
      },
      validCall: (random) => validCall(random, catalogue.state, backup),
      async send({ method, request }) {
        const before = await readForeign();
        const { kind, key, value } = Object(request);
        const reply = await replyOf(() => {
          if (method === 'propose' || method === 'query') {
            // The casts are wrong on purpose: the client must handle any name.
            return groups.group(kind as 'cell', key as string)[method](value, LIMIT);
          }
          return method === 'call' ? client.call(request, LIMIT) : client.propose(request, LIMIT);
        });
        if (credential === 'confined') {
          assertNoSecret(reply);
        } else if (Object(request)['operation'] === 'begin-pause') {
          await admin.call({ operation: 'end-pause', owner: null, hasFailed: false });
        }
        assert.deepEqual(await readForeign(), before, 'a confined client has changed foreign data');
        return reply.outcome;
      },
      async read() {
        await until(() => catalogue.state.deleting.size === 0);
        return await readGroups(() => true);
      },
      createStateMachine: () => new MemStateMachine({ initialState: initialCatalogue, apply: applyToCatalogue }),
      stop: () => Promise.all([admin.close(), client.close(), groups.close()]).then(() => host.shutdown()),
    };
  },
});

const FROM_START = { snapshotId: null, offset: 0, host: null };

function validCall(random: SeededRandom, state: CatalogueState, backup: ReadPart): Call {
  const name = { kind: 'cell', key: random.pick(['own1', 'own2', 'other', 'new']) };
  // The ID may be that of another group than the named one.
  const id = random.pick([0, ...state.groups.keys()]);
  const method = random.weighted({ call: 14, propose: 3, query: 2, 'propose to the catalogue': 1 });
  if (method !== 'call') {
    return { method, request: { ...name, type: 'delete', id, value: { items: [id] } } };
  }
  const restoring = [...state.restores.values()].at(-1)?.group ?? { ...name, id };
  const restore = { kind: restoring.kind, key: restoring.key, id: restoring.id };
  const force = random.chance(0.3);
  const operations: { readonly [Name in keyof Operations]: Operations[Name][0] } = {
    create: { ...name, requestBytes: 10 },
    locate: name,
    list: { kind: 'cell', after: 0, limit: 10 },
    status: {},
    drain: { host: 1, isDraining: random.chance(0.5) },
    'drain-progress': { host: 1 },
    'list-upgrades': { after: 0 },
    upgrade: { id },
    'list-diverged': { after: 0 },
    'replace-state': { ...name, from: 1, to: [1] },
    delete: { ...name, id, force },
    'read-names': { after: 0, force },
    'rank-replicas': name,
    'read-snapshot': { ...name, ...FROM_START },
    'resume-effects': name,
    'check-copy': { ...name, hasOtherKey: force },
    'begin-restore': { ...name, replace: true, snapshotId: backup.snapshot.id },
    'write-restore': { ...restore, ...backup, offset: 0 },
    'finish-restore': { ...restore, replace: true, force },
    'prepare-pause': {},
    'begin-pause': { owner: 'owner', previous: null, selection: 'all', replace: false, kinds: ['cell'] },
    'end-pause': { owner: 'owner', hasFailed: force },
  };
  const [operation, args] = random.pick(Object.entries(operations));
  return { method, request: { operation, ...args } };
}
