/** Long writes to replicated SQLite on links of 5 Mbit/s, with the HTTP transport in virtual time. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { BusyError } from '../../../packages/consensus/src/base/errors.ts';
import { AdmissionControl } from '../../../packages/consensus/src/engine/calls/admission.ts';
import { list } from '../../../packages/groups/test/support/kinds.ts';
import { TestHosts } from '../../../packages/groups/test/support/test-hosts.ts';
import { sql } from '../../../packages/sqlite/src/sql/sql.ts';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { addressOf } from '../../../packages/testing/src/simulated/network/virtual-network.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { drawPlan } from '../progress/progress-plan.ts';
import { StreamNetwork, StreamTransport } from '../progress/stream-network.ts';
import { SqliteMember } from '../sqlite/sqlite-member.ts';
import { SQLITE_SITUATIONS } from '../sqlite/sqlite-situations.ts';
import { Tally } from '../tally.ts';

const IDS = [1, 2, 3];
const LONG = { timeoutMs: 100_000 };
/** A plan for 1 Mbit/s has unscaled sizes. */
const PLAN = { ...drawPlan(new SeededRandom(1), 1), bytesPerMs: 625, latencyMaxMs: 17 };

test('a long write, a change of the schema, a snapshot and a restart are no backlog for any entry', async (t) => {
  const enter = t.mock.method(AdmissionControl.prototype, 'enter');
  const time = await TestHosts.start({ kinds: { list }, hostCount: 0 });
  const links = new StreamNetwork(PLAN, new SeededRandom(1));
  const root = temporaryDirectory();
  const members = IDS.map(
    (id) =>
      new SqliteMember(id, {
        time: time.time,
        network: time.network,
        makeTransport: (deps) => new StreamTransport(deps, links),
        random: new SeededRandom(id),
        config: { maxInSnapshotLogToKeep: 0 },
        peers: IDS.map((each) => addressOf(each)),
        directory: join(root, `${id}`),
        situations: new Tally(SQLITE_SITUATIONS),
        onOpen: () => time.time.checkWaits(),
        onHandover: () => undefined,
        onFailed: assert.ifError,
      }),
  );
  const start = async (...starting: SqliteMember[]): Promise<void> => {
    for (const member of starting) {
      member.start();
      t.after(() => member.crash());
    }
    await time.until(() => members.every(({ database }) => database !== null), 'the databases');
  };
  const insertOnAll = () =>
    Promise.all(members.map(({ database }) => database?.run(sql`INSERT INTO item VALUES ('small')`, LONG)));
  const runBesideInserts = async ({ database }: SqliteMember, statement: ReturnType<typeof sql>): Promise<void> => {
    const transaction = await time.run(database?.begin({ ...LONG, limitMs: LONG.timeoutMs }) ?? assert.fail());
    const inserting = insertOnAll();
    transaction.run(statement);
    await time.advance(3000);
    await time.run(Promise.all([transaction.commit(), inserting]));
  };
  await start(...members);
  const leader = members.find(({ database }) => database?.node.isLeader()) ?? assert.fail();
  const [follower, other] = members.filter((member) => member !== leader);
  assert.ok(leader.database !== null && follower !== undefined && other !== undefined);
  await time.run(leader.database.run(sql`CREATE TABLE item (content)`));
  await runBesideInserts(leader, sql`INSERT INTO item VALUES (randomblob(10000000))`);
  other.crash();
  await runBesideInserts(follower, sql`CREATE TABLE rebuilt AS SELECT * FROM item`);
  await time.run(leader.database.node.raft.trigger().snapshot());
  await time.run(Promise.all([insertOnAll(), start(other)]));
  await time.run(insertOnAll());
  const rejections = enter.mock.calls.filter(
    ({ error }) => error instanceof BusyError && error.limit === 'delayed-entries',
  );
  assert.equal(rejections.length, 0);
});
