/** A call rejects invalid arguments itself: nothing is written, and no node stops. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ConsensusError } from '../../src/base/errors.ts';
import { type Cluster, type KvNode, startCluster } from '../support/cluster.ts';

/** Values from JavaScript or environment variables. The compiler would reject most of them. */
type Untyped = (...given: readonly unknown[]) => unknown;

const NO_IDS = [undefined, null, Number.NaN, 0, -1, 2.5, '2', 2n, {}, [2], 2 ** 60];
const NO_INDEXES = [undefined, null, Number.NaN, -1, 2.5, '2', 2n, {}, 2 ** 60];
const NO_ADDRESSES = [undefined, null, '', 'a b', 9000, {}, ['n4:1']];
const NO_FLAGS = ['true', 0, 1, null, {}];
const NO_FUNCTIONS = [undefined, null, 'query', {}];
const NO_JSON = [
  Number.NaN,
  Number.POSITIVE_INFINITY,
  1n,
  () => 1,
  Symbol('a'),
  new Date(0),
  new Map(),
  { rack: undefined },
  { rack: Number.NaN },
  { racks: [1, () => 1] },
  Array(1),
  { text: 'x'.repeat(100_000) },
  circular(),
];
const NO_OPTIONS = [
  null,
  'fast',
  5,
  () => 1,
  [],
  { timeout: 5 },
  { timeoutMs: '5' },
  { timeoutMs: null },
  { timeoutMs: -1 },
  { timeoutMs: Number.NaN },
  { signal: {} },
  { signal: null },
];

function circular(): object {
  const value: Record<string, unknown> = {};
  value['self'] = value;
  return value;
}

interface Calls {
  readonly make: (node: KvNode) => Untyped;
  /** Invalid argument lists. */
  readonly given: readonly (readonly unknown[])[];
}

const each = (values: readonly unknown[], ...before: readonly unknown[]): readonly (readonly unknown[])[] =>
  values.map((value) => [...before, value]);

const withOption = (name: string, values: readonly unknown[]): readonly unknown[] =>
  values.map((value) => ({ [name]: value }));

const call =
  <Target>(target: (node: KvNode) => Target, name: keyof Target) =>
  (node: KvNode): Untyped => {
    const owner = target(node);
    // The cast bypasses the compiler's checks on purpose.
    return (owner[name] as Untyped).bind(owner);
  };

const ofNode = (name: Extract<keyof KvNode, string>) => call((node) => node, name);
const ofRaft = (name: keyof KvNode['raft']) => call(({ raft }) => raft, name);
const ofTrigger = (name: keyof ReturnType<KvNode['raft']['trigger']>) => call(({ raft }) => raft.trigger(), name);
const ofSwitches = (name: 'tick' | 'heartbeat' | 'elect') => call(({ raft }) => raft.runtimeConfig(), name);
const ofWait = (name: keyof ReturnType<KvNode['wait']>) => call((node) => node.wait(200), name);

const REQUEST = { key: 'a', value: 1 };
const NO_CHANGES = [
  undefined,
  null,
  3,
  'add',
  new Set([1, 2, 3]),
  [1, '2'],
  {},
  { type: 'add-voter', ids: [2] },
  { type: 'add-voters', ids: [2] },
  { type: 'remove-voters', ids: 2 },
  { type: 'remove-voters' },
  { type: 'set-nodes', nodes: { 2: { addr: 'n2:1' } } },
  { type: 'set-nodes', nodes: new Map([[2, 'n2:1']]) },
  { type: 'set-nodes', nodes: new Map([[2, { addr: 'n2:1', metadata: Number.NaN }]]) },
  { type: 'set-nodes', nodes: new Map([[2, { addr: 'n2:1', adress: 'n2:1' }]]) },
  { type: 'replace-all-nodes', nodes: new Map([['2', { addr: 'n2:1' }]]) },
  { type: 'batch', changes: { type: 'remove-voters', ids: [2] } },
  { type: 'batch', changes: [null] },
];
const NO_MEMBERS = [undefined, null, [1], { 1: { addr: 'n1:1' } }, new Map([[1, 'n1:1']]), new Map([[1, null]])];

const MESSAGE = {
  type: 'heartbeat-request',
  term: 1,
  epoch: 1,
  round: 1,
  commitIndex: 0,
  leaderCommitIndex: 0,
  acknowledged: { term: 0, index: 0 },
  recovery: null,
  clusterClockMs: 0,
};
const NO_MESSAGES = [
  undefined,
  null,
  'hello',
  {},
  { type: 'timeout-now', term: -1 },
  { ...MESSAGE, term: 1.5 },
  { ...MESSAGE, type: 'beat' },
  { type: 'append-request', term: 1, epoch: 1, round: 1, prevLogId: null, entries: [null], commitIndex: 0 },
];
const ofMessages = (name: 'appendEntries' | 'vote' | 'preVote' | 'heartbeat' | 'timeoutNow'): Calls => ({
  make: ofRaft(name),
  given: [...NO_IDS.map((id) => [id, MESSAGE]), ...each(NO_MESSAGES, 2)],
});

const CALLS: Readonly<Record<string, Calls>> = {
  'node.propose': {
    make: ofNode('propose'),
    given: [
      ...each([() => 1, Symbol('a')]),
      ...each(
        [...NO_OPTIONS, ...withOption('forward', NO_FLAGS), ...withOption('waitForLocalApply', NO_FLAGS)],
        REQUEST,
      ),
    ],
  },
  'node.clientWrite': { make: ofNode('clientWrite'), given: each([...NO_OPTIONS, { forward: 'no' }], REQUEST) },
  'node.ensureLinearizable': { make: ofNode('ensureLinearizable'), given: each(NO_OPTIONS) },
  'node.read': {
    make: ofNode('read'),
    given: [
      ...each(NO_FUNCTIONS),
      ...each(
        [...NO_OPTIONS, ...withOption('consistency', [null, 'strong', 5, {}, ...withOption('atLeast', NO_INDEXES)])],
        () => 1,
      ),
      ...each(
        withOption('maxAgeMs', [null, '5', -1, Number.NaN]).map((one) => ({ consistency: 'stale', ...Object(one) })),
        () => 1,
      ),
    ],
  },
  'node.bootstrap': { make: ofNode('bootstrap'), given: each([...NO_OPTIONS, ...withOption('metadata', NO_JSON)]) },
  'node.bootstrapIfNeeded': {
    make: ofNode('bootstrapIfNeeded'),
    given: each([
      undefined,
      ...NO_OPTIONS,
      ...withOption('peers', [undefined, null, 'n1:1', [], ['n1:1', 'n1:1'], ['n2:1'], ['n1:1', 5], new Set(['n1:1'])]),
      ...withOption('metadata', NO_JSON).map((one) => ({ peers: ['n1:1'], ...Object(one) })),
    ]),
  },
  'node.addLearner': {
    make: ofNode('addLearner'),
    given: [
      ...each(NO_IDS).map(([id]) => [id, 'n2:1']),
      ...each(NO_ADDRESSES, 2),
      ...each([...NO_OPTIONS, ...withOption('metadata', NO_JSON), ...withOption('blocking', NO_FLAGS)], 2, 'n2:1'),
    ],
  },
  'node.addVoter': {
    make: ofNode('addVoter'),
    given: [
      ...each(NO_IDS).map(([id]) => [id, 'n2:1']),
      ...each(NO_ADDRESSES, 2),
      ...each([...NO_OPTIONS, ...withOption('metadata', NO_JSON)], 2, 'n2:1'),
    ],
  },
  'node.changeMembership': {
    make: ofNode('changeMembership'),
    given: [
      ...each([undefined, null, 3, '1,2', [], [1, '2'], [1, 2.5], new Set([1, 2]), {}]),
      ...each([...NO_OPTIONS, ...withOption('retain', NO_FLAGS), ...withOption('force', NO_FLAGS)], [1, 2, 3]),
    ],
  },
  'node.removeMember': {
    make: ofNode('removeMember'),
    given: [...each(NO_IDS), ...each([...NO_OPTIONS, ...withOption('force', NO_FLAGS)], 3)],
  },
  'node.transferLeadership': {
    make: ofNode('transferLeadership'),
    given: [...each(NO_IDS.slice(2)), ...each(NO_OPTIONS, 2)],
  },
  'node.wait': {
    make: ofNode('wait'),
    given: [...each([null, '5', -1, Number.NaN]), ...each([null, { signal: {} }, { timeout: 1 }], 5)],
  },
  'raft.clientWrite': { make: ofRaft('clientWrite'), given: [...each([() => 1]), ...each(NO_OPTIONS, REQUEST)] },
  'raft.ensureLinearizable': {
    make: ofRaft('ensureLinearizable'),
    given: each([...NO_OPTIONS, ...withOption('policy', [null, 'lease-read', 1])]),
  },
  'raft.getReadLogId': {
    make: ofRaft('getReadLogId'),
    given: each([...NO_OPTIONS, ...withOption('policy', [null, 'x'])]),
  },
  'raft.initialize': {
    make: ofRaft('initialize'),
    given: [...each(NO_MEMBERS), ...each(NO_OPTIONS, new Map([[1, { addr: 'n1:1' }]]))],
  },
  'raft.addLearner': {
    make: ofRaft('addLearner'),
    given: [
      ...each(NO_IDS).map(([id]) => [id, { addr: 'n2:1' }]),
      ...each(
        [
          undefined,
          null,
          'n2:1',
          {},
          { addr: 'a b' },
          ...withOption('metadata', NO_JSON).map((one) => ({ addr: 'n2:1', ...Object(one) })),
        ],
        2,
      ),
      ...each([...NO_OPTIONS, ...withOption('blocking', NO_FLAGS)], 2, { addr: 'n2:1' }),
    ],
  },
  'raft.changeMembership': {
    make: ofRaft('changeMembership'),
    given: [...each(NO_CHANGES), ...each([...NO_OPTIONS, ...withOption('force', NO_FLAGS)], [1, 2, 3])],
  },
  'raft.wait': { make: ofRaft('wait'), given: each([null, '5', -1, Number.NaN]) },
  'raft.withRaftState': { make: ofRaft('withRaftState'), given: each(NO_FUNCTIONS) },
  'raft.appendEntries': ofMessages('appendEntries'),
  'raft.vote': ofMessages('vote'),
  'raft.preVote': ofMessages('preVote'),
  'raft.heartbeat': ofMessages('heartbeat'),
  'raft.timeoutNow': ofMessages('timeoutNow'),
  'raft.installFullSnapshot': {
    make: ofRaft('installFullSnapshot'),
    given: [...NO_IDS.map((id) => [id, {}, () => []]), ...each([undefined, null, {}, 'a'], 2), [2, {}, []]],
  },
  'trigger().purgeLog': { make: ofTrigger('purgeLog'), given: each(NO_INDEXES) },
  'trigger().transferLeadership': {
    make: ofTrigger('transferLeadership'),
    given: [...each(NO_IDS.slice(2)), ...each(NO_OPTIONS, 2)],
  },
  'runtimeConfig().tick': { make: ofSwitches('tick'), given: each([undefined, ...NO_FLAGS]) },
  'runtimeConfig().heartbeat': { make: ofSwitches('heartbeat'), given: each([undefined, ...NO_FLAGS]) },
  'runtimeConfig().elect': { make: ofSwitches('elect'), given: each([undefined, ...NO_FLAGS]) },
  'wait().metrics': { make: ofWait('metrics'), given: each(NO_FUNCTIONS) },
  'wait().logIndex': { make: ofWait('logIndex'), given: each(NO_INDEXES) },
  'wait().logIndexAtLeast': { make: ofWait('logIndexAtLeast'), given: each(NO_INDEXES) },
  'wait().appliedIndex': { make: ofWait('appliedIndex'), given: each(NO_INDEXES) },
  'wait().appliedIndexAtLeast': { make: ofWait('appliedIndexAtLeast'), given: each(NO_INDEXES) },
  'wait().log': { make: ofWait('log'), given: each(NO_INDEXES) },
  'wait().logAtLeast': { make: ofWait('logAtLeast'), given: each(NO_INDEXES) },
  'wait().currentLeader': { make: ofWait('currentLeader'), given: each(NO_IDS.filter((id) => id !== null)) },
  'wait().state': { make: ofWait('state'), given: each([undefined, null, 'boss', 1]) },
  'wait().members': { make: ofWait('members'), given: each([undefined, null, 1, [1, '2'], new Set([1])]) },
  'wait().voterIds': { make: ofWait('voterIds'), given: each([undefined, null, 1, [1, '2'], new Set([1])]) },
  'wait().snapshot': { make: ofWait('snapshot'), given: each([undefined, null, 5, {}, { term: 1 }]) },
  'wait().purged': { make: ofWait('purged'), given: each([undefined, null, 5, {}, { term: 1, index: '1' }]) },
  'wait().vote': { make: ofWait('vote'), given: each([undefined, null, 5, {}]) },
  'wait().ge': {
    make: ofWait('ge'),
    given: each([undefined, null, {}, { type: 'log', value: 1 }, { type: 'last-log-index', value: '1' }]),
  },
  'wait().eq': {
    make: ofWait('eq'),
    given: each([undefined, null, {}, { type: 'log', value: 1 }, { type: 'last-log-index', value: '1' }]),
  },
};

const REFUSALS: readonly unknown[] = ['CONFIG', 'MEMBERSHIP', 'SERIALIZATION', 'PROTOCOL'];

/** Describes an unexpected outcome of the call, or returns `null` if it rejected the argument as invalid. */
async function complaint(run: () => unknown): Promise<string | null> {
  try {
    return `is taken, and gives ${String(await run())}`;
  } catch (error) {
    if (error instanceof TypeError || error instanceof RangeError) {
      const isOwn = !/^Cannot |is not a function|is not iterable|of undefined|of null/.test(error.message);
      return isOwn ? null : `fails with ${error.message}`;
    }
    const { code } = error as ConsensusError;
    return REFUSALS.includes(code) ? null : `fails with ${String(error)}`;
  }
}

async function complaints(cluster: Cluster, { make, given }: Calls): Promise<readonly string[]> {
  const node = cluster.node(1);
  const found: string[] = [];
  for (const args of given) {
    const { lastLogIndex } = node.metrics();
    const problem = await complaint(() => make(node)(...args));
    const text = args.map((arg) => describe(arg)).join(', ');
    if (problem !== null) {
      found.push(`(${text}) ${problem}`.slice(0, 200));
    }
    assert.equal(node.metrics().lastLogIndex, lastLogIndex, `(${text}) writes something`);
    assert.equal(node.metrics().stopped, null, `(${text}) stops the node`);
  }
  return found;
}

function describe(value: unknown): string {
  if (typeof value === 'object' && value !== null && !Array.isArray(value)) {
    return `{ ${Object.entries(value)
      .map(([name, item]) => `${name}: ${String(Object(item) === item ? typeof item : String(item))}`)
      .join(', ')} }`;
  }
  return Array.isArray(value) ? `[${value.map(describe).join()}]` : `${typeof value} ${String(value).slice(0, 30)}`;
}

for (const [name, calls] of Object.entries(CALLS)) {
  test(`${name} rejects invalid arguments`, async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    assert.deepEqual(await complaints(cluster, calls), []);
    await cluster.node(1).propose(REQUEST);
  });
}
