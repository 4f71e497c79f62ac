/** An index of a large table is filled in steps, before its version is activated. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { startNode } from 'zlayer-consensus';
import type { AppHost } from 'zlayer-consensus/app';
import { seededRandom } from '../../../../test/support/random.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { clusterStatus } from '../../../consensus/src/node/service/cluster-status.ts';
import { startTestCluster } from '../../../testing/src/index.ts';
import { LmdbStateMachine, tableBuilder } from '../../src/index.ts';
import { release, settingsIn, some, type User, users, withMail } from './users.ts';

type Release = ReturnType<typeof release>;

const COUNT = 6000;
const ENTRIES = 'zlayer/unique/users/mail/2';
const [first, second] = [release(users), release(withMail, 2)];

async function start(t: TestContext, rows: User[], seed = 1) {
  const opening = t.mock.method(LmdbStateMachine.prototype, 'open');
  let running = first;
  const requests: unknown[] = [];
  const instantiate = (host?: AppHost) => {
    const instance = running.app.instantiate(host);
    const { validate } = instance.stateMachine;
    instance.stateMachine.validate = (request) => requests.push(request) && validate?.(request);
    return instance;
  };
  const cluster = await startTestCluster({ app: () => ({ ...running.app, instantiate }), seed });
  t.after(() => cluster.close());
  await cluster.run(cluster.node(1).commands.put(rows));
  const deploy = async (next: Release, ids = cluster.ids): Promise<void> => {
    running = next;
    for (const id of ids) {
      cluster.crash(id);
    }
    await Promise.all(ids.map((id) => cluster.restart(id)));
  };
  const reasonOf = (code: string): string | undefined =>
    cluster.ids.flatMap((id) => cluster.node(id).health().reasons).find((reason) => reason.code === code)?.message;
  /** Reads one of the library's tables, which no query can open. */
  const stored = async (name: string): Promise<unknown[]> => {
    const { nodeId } = await cluster.leader();
    const machine = opening.mock.calls.findLast((call) => call.arguments[0]?.nodeId === nodeId)?.this;
    const { read } = LmdbStateMachine.prototype;
    return Object(read.call(machine, (transaction) => [...transaction.table(name).range()]));
  };
  const untilActive = () => cluster.until(() => cluster.ids.every((id) => cluster.node(id).requestVersion() === 2));
  const untilFilling = () => cluster.until(() => /\d%/.test(reasonOf('INDEX_FILLING') ?? ''));
  const checkIndex = async (): Promise<void> => {
    await cluster.agreedState();
    const all = await cluster.run(cluster.node(1).queries.all());
    const sorted = all.toSorted((one, other) => (one.mail < other.mail ? -1 : 1));
    assert.deepEqual(await cluster.run(cluster.node(1).queries.byMail()), sorted);
    assert.equal((await stored(ENTRIES)).length, all.length);
    assert.deepEqual(await stored(`${ENTRIES}/skipped`), []);
  };
  return { cluster, requests, deploy, reasonOf, stored, untilActive, untilFilling, checkIndex };
}

test('the fill begins when all members support the version, shows its progress, and survives a failover', async (t) => {
  const { cluster, requests, deploy, reasonOf, stored, untilActive, untilFilling, checkIndex } = await start(
    t,
    some(COUNT),
  );
  await deploy(second, [1, 2]);
  await cluster.advance(5000);
  assert.deepEqual(await stored('zlayer/indexes'), []);
  await deploy(second, [3]);
  await untilFilling();
  const leader = await cluster.leader();
  const message =
    /^the index users.by.mail is being filled \(\d+% of about 6000 rows\); request version 2 waits for it$/;
  const { health } = clusterStatus(leader.raft);
  assert.ok(health.ready && health.reasons.some((reason) => message.test(reason.message)));
  await assert.rejects(cluster.run(leader.queries.byMail()), { code: 'BUSY' });
  const index = { kind: 'unique', table: 'users', fields: ['mail'], sinceVersion: 2 };
  assert.deepEqual(requests.at(-1), { system: 'fill-index', index, limit: 500 });
  const [[, { indexes }]] = Object(await stored('zlayer/indexes'));
  const { rowCount } = indexes[0].status;
  assert.equal(
    JSON.stringify(indexes),
    JSON.stringify([{ ...index, status: { state: 'filling', nextKey: rowCount, endKey: COUNT - 1, rowCount } }]),
  );
  await deploy(second, [leader.nodeId]);
  await untilActive();
  await checkIndex();
  assert.equal(reasonOf('INDEX_FILLING'), undefined);
});

for (const seed of [1, 2, 3]) {
  test(`writes during the fill never fail for it, also on the previous release, with seed ${seed}`, async (t) => {
    const { cluster, deploy, untilActive, untilFilling, checkIndex } = await start(t, some(COUNT), seed);
    const random = seededRandom(seed);
    const pick = (count: number): number => Math.floor(random() * count);
    await deploy(second);
    await untilFilling();
    const leader = await cluster.leader();
    const follower = (leader.nodeId % 3) + 1;
    await deploy(first, [follower]);
    // Few IDs and addresses on both sides of the fill, so that rows take each other's addresses, and give them up.
    const ids = [-1, 0, 1, 2, COUNT / 2, COUNT - 2, COUNT - 1, COUNT];
    const mails = ['m1', 'm2', `m${COUNT}`, 'new', 'x'.repeat(3000)];
    const write = (id: number, mail: string): Promise<unknown> =>
      Promise.all([leader.commands.remove(id), leader.commands.put([{ id, mail, age: 0 }])]);
    for (let round = 0; round < 40; round += 1) {
      const [id = 0, mail = ''] = [ids[pick(ids.length)], mails[pick(mails.length)]];
      await cluster.run(write(id, mail).then(() => leader.commands.setMail({ id, mail: mails[pick(4)] ?? '' })));
    }
    await cluster.agreedState();
    // The last row that keeps each address may be one that was skipped.
    const all = await cluster.run(leader.queries.all());
    for (const [, twins = []] of Map.groupBy(all, ({ mail }) => mail)) {
      await cluster.run(Promise.all(twins.slice(0, -1).map(({ id }) => leader.commands.remove(id))));
    }
    await deploy(second, [follower]);
    await untilActive();
    await checkIndex();
  });
}

test("the leader's events have the start and the end of a fill, and the activation", async (t) => {
  const { cluster, deploy, untilActive } = await start(t, some(COUNT));
  await deploy(second);
  await untilActive();
  const { history } = (await cluster.leader()).raft.runtime.registry;
  assert.deepEqual(
    history.flatMap(
      ({ message }) => /^(INDEX_FILLING(:| is over)|activated request version \d)/.exec(message)?.[0] ?? [],
    ),
    ['INDEX_FILLING:', 'INDEX_FILLING is over', 'activated request version 2'],
  );
});

test('a duplicate ends the attempt, whose entries are removed, and a later attempt succeeds', async (t) => {
  const twin = { id: COUNT, mail: 'm7', age: 0 };
  const { cluster, deploy, reasonOf, stored, untilActive, checkIndex } = await start(t, [...some(COUNT), twin]);
  await deploy(second);
  await cluster.until(() => reasonOf('MIGRATION_FAILED') !== undefined);
  assert.match(reasonOf('MIGRATION_FAILED') ?? '', /the row 6000 cannot be indexed: users.by.mail: another row has/);
  await cluster.advance(5000);
  for (const name of ['zlayer/indexes', ENTRIES, `${ENTRIES}/skipped`]) {
    assert.deepEqual(await stored(name), []);
  }
  await deploy(first);
  await cluster.run(cluster.node(1).commands.remove(twin.id));
  await deploy(second);
  await untilActive();
  await checkIndex();
});

test('no node names a corrected duplicate during the next fill, and all name one that remains', async (t) => {
  const twins = [7, 8].map((id) => ({ id: COUNT + id, mail: `m${id}`, age: 0 }));
  const { cluster, deploy, reasonOf, untilFilling } = await start(t, [...some(COUNT), ...twins]);
  const hasFailed = (id: number): boolean =>
    cluster
      .node(id)
      .health()
      .reasons.some(({ code }) => code === 'MIGRATION_FAILED');
  const correct = async (rowId: number): Promise<void> => {
    await cluster.until(() => cluster.ids.every(hasFailed));
    await cluster.advance(5000);
    assert.ok(cluster.ids.every(hasFailed));
    await cluster.run(cluster.node(1).commands.remove(rowId));
    await deploy(second);
    await untilFilling();
    await cluster.until(() => cluster.ids.every((id) => !cluster.node(id).raft.runtime.versionUpgrade.failure));
    assert.notEqual(reasonOf('INDEX_FILLING'), undefined);
    // The health follows at the next heartbeat, by which this short fill may have ended.
    await cluster.until(() => !cluster.ids.some(hasFailed));
  };
  await deploy(second);
  await correct(COUNT + 7);
  await cluster.until(() => cluster.ids.every(hasFailed));
  assert.match(reasonOf('MIGRATION_FAILED') ?? '', /the row 6008 cannot be indexed/);
  await correct(COUNT + 8);
  await cluster.until(() => {
    assert.equal(reasonOf('MIGRATION_FAILED'), undefined);
    return cluster.ids.every((id) => cluster.node(id).requestVersion() === 2);
  });
});

test('the previous release starts in the middle of a fill, and removes the partial index', async (t) => {
  const { cluster, deploy, stored, untilFilling } = await start(t, some(COUNT));
  await deploy(second);
  await untilFilling();
  assert.notDeepEqual(await stored(ENTRIES), []);
  cluster.crash(3);
  const undeclaring = tableBuilder({}, { undeclared: ['users'] }).define({ commands: {} });
  // Safe: this release does not start.
  await assert.rejects(deploy({ app: undeclaring } as never, [3]), /does not declare the table 'users'/);
  await deploy(first);
  await cluster.advance(5000);
  assert.deepEqual([await stored('zlayer/indexes'), await stored(ENTRIES)], [[], []]);
  await cluster.agreedState();
});

test('an index that has ended is removed in steps after the activation', async (t) => {
  const { cluster, requests, deploy, stored, untilActive } = await start(t, some(COUNT));
  await deploy(second);
  await untilActive();
  await deploy(release(users.unique('mail', ['mail'], { sinceVersion: 2, untilVersion: 3 }), 3));
  await cluster.advance(10_000);
  assert.equal(requests.filter((request) => Object(request).system === 'clear-index').length, COUNT / 500);
  assert.deepEqual(await stored(ENTRIES), []);
  await cluster.agreedState();
});

test('large rows make the steps shorter', async (t) => {
  const rows = some(40).map((row) => ({ ...row, photo: 'p'.repeat(100_000) }));
  const { requests, deploy, untilActive } = await start(t, rows);
  await deploy(second);
  await untilActive();
  assert.equal(Object(requests.find((request) => Object(request).system === 'fill-index')).limit, 6);
});

test('the only node of a cluster starts once its index is filled', async () => {
  for (const min of [1, 2]) {
    const base = await settingsIn(temporaryDirectory());
    const old = await startNode({ ...base, ...first });
    await old.commands.put(some(COUNT)).finally(() => old.shutdown());
    const node = await startNode({ ...base, ...release(withMail, 2, { min }) });
    assert.equal((await node.queries.byMail().finally(() => node.shutdown())).length, COUNT);
  }
});
