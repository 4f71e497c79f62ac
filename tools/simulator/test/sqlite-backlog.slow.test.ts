/** Long writes, and writes that wait, in replicated SQLite on links of 5 Mbit/s, with the HTTP transport in virtual time. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { consoleLogger } from 'zlayer-consensus';
import { BusyError } from '../../../packages/consensus/src/base/errors.ts';
import { AdmissionControl } from '../../../packages/consensus/src/engine/calls/admission.ts';
import { list } from '../../../packages/groups/test/support/kinds.ts';
import { TestHosts } from '../../../packages/groups/test/support/test-hosts.ts';
import { loadMigrations } from '../../../packages/sqlite/src/database/migration-files.ts';
import { migrate } from '../../../packages/sqlite/src/database/migrations.ts';
import { sql } from '../../../packages/sqlite/src/sql/sql.ts';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { addressOf } from '../../../packages/testing/src/simulated/network/virtual-network.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { drawPlan } from '../progress/progress-plan.ts';
import { StreamNetwork, StreamTransport } from '../progress/stream-network.ts';
import { type SimDatabase, SqliteMember } from '../sqlite/sqlite-member.ts';
import { SQLITE_SITUATIONS } from '../sqlite/sqlite-situations.ts';
import { Tally } from '../tally.ts';

const IDS = [1, 2, 3];
const SCHEMA = { '1-item': 'CREATE TABLE item (content)' };
const LONG = { timeoutMs: 100_000 };
/** A plan for 1 Mbit/s has unscaled sizes. */
const PLAN = { ...drawPlan(new SeededRandom(1), 1), bytesPerMs: 625, latencyMaxMs: 17 };

/** Starts three members with the table `item`. */
async function startCluster(t: TestContext) {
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
    await time.until(() => starting.every(({ database }) => database !== null), 'the databases');
  };
  await start(...members);
  const leader = members.find(({ database }) => database?.node.isLeader()) ?? assert.fail();
  const [follower, other] = members.filter((member) => member !== leader);
  assert.ok(follower !== undefined && other !== undefined);
  await time.run(runMigrations(leader, SCHEMA));
  return { time, members, leader, follower, other, start };
}

function databaseOf({ database }: SqliteMember): SimDatabase {
  return database ?? assert.fail('the database is not open');
}

/** Does what `openDatabase` does with its option `migrations`. */
function runMigrations(member: SqliteMember, migrations: Record<string, string>) {
  const database = databaseOf(member);
  const options = { migrations: loadMigrations(migrations), signal: undefined, logger: consoleLogger };
  return migrate(database, database.machine, options);
}

test('a long write, a long migration, a snapshot and a restart are no backlog for any entry', async (t) => {
  const enter = t.mock.method(AdmissionControl.prototype, 'enter');
  const { time, members, leader, follower, other, start } = await startCluster(t);
  const insertOnAll = () =>
    Promise.all(members.map(({ database }) => database?.run(sql`INSERT INTO item VALUES ('small')`, LONG)));
  const transaction = await time.run(databaseOf(leader).begin({ ...LONG, limitMs: LONG.timeoutMs }));
  const inserting = insertOnAll();
  transaction.run(sql`INSERT INTO item VALUES (randomblob(10000000))`);
  await time.advance(3000);
  await time.run(Promise.all([transaction.commit(), inserting]));
  other.crash();
  const migrating = runMigrations(follower, { ...SCHEMA, '2-rebuild': 'CREATE TABLE rebuilt AS SELECT * FROM item' });
  await time.advance(1000);
  assert.ok(databaseOf(follower).usesLease, 'the migration has begun');
  const beganMs = time.nowMs;
  await time.run(Promise.all([migrating, insertOnAll()]));
  assert.ok(time.nowMs - beganMs > 10_000, 'the migration outlasts the timeout of a proposal');
  await time.run(databaseOf(leader).node.raft.trigger().snapshot());
  await time.run(Promise.all([insertOnAll(), start(other)]));
  await time.run(insertOnAll());
  const rejections = enter.mock.calls.filter(
    ({ error }) => error instanceof BusyError && error.limit === 'delayed-entries',
  );
  assert.equal(rejections.length, 0);
});

test('writes that time out name the split clocks, until those are corrected', async (t) => {
  const { time, members, leader, follower, start } = await startCluster(t);
  await time.advance(1000);
  for (const member of members) {
    member.crash();
  }
  const starting = start(leader, follower);
  follower.process?.jumpWallClock(600_000);
  await starting;
  const insert = (member: SqliteMember, timeoutMs: number) =>
    time.run(databaseOf(member).run(sql`INSERT INTO item VALUES (1)`, { timeoutMs }));
  const message = new RegExp(`node ${leader.id} is about 10 minutes behind .* correct the wrong clock`);
  for (const member of [leader, follower]) {
    await assert.rejects(insert(member, 11_000), { code: 'TIMEOUT', message });
    await assert.rejects(insert(member, 100), { code: 'TIMEOUT', timeoutMs: 100, message });
    await assert.rejects(time.run(databaseOf(member).begin({ timeoutMs: 100 })), { code: 'TIMEOUT', message });
  }
  follower.process?.jumpWallClock(-600_000);
  await insert(leader, 5000);
  follower.crash();
  await assert.rejects(insert(leader, 100), { message: /(may still be applied|nothing was changed)$/ });
});
