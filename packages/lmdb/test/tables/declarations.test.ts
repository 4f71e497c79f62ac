/** The log says which indexes a version has. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { startTestCluster } from '../../../testing/src/index.ts';
import { tableBuilder } from '../../src/index.ts';
import { Replica } from '../state/replica.ts';
import { release, some, type User, users, withMail } from './users.ts';

type Release = ReturnType<typeof release>;

async function start(t: TestContext, rows: User[]) {
  let running = release(users);
  const steps: unknown[] = [];
  const instantiate = (host) => {
    const instance = running.app.instantiate(host);
    const { validate } = instance.stateMachine;
    instance.stateMachine.validate = (request) => {
      steps.push(...(request.system === 'fill-index' ? [request] : []));
      return validate(request);
    };
    return instance;
  };
  const cluster = await startTestCluster({ app: () => ({ ...running.app, instantiate }) });
  t.after(() => cluster.close());
  await cluster.run(cluster.node(1).commands.put(rows));
  const deploy = async (next: Release, ids = cluster.ids): Promise<void> => {
    running = next;
    for (const id of ids) {
      await cluster.run(cluster.node(id).shutdown());
      cluster.crash(id);
    }
    await Promise.all(ids.map((id) => cluster.restart(id)));
  };
  const reasonOf = (code: string) =>
    cluster.ids.flatMap((id) => cluster.node(id).health().reasons).find((reason) => reason.code === code)?.message;
  const untilActive = () => cluster.until(() => cluster.ids.every((id) => cluster.node(id).requestVersion() === 2));
  return { cluster, steps, deploy, reasonOf, untilActive };
}

test('a member with other declarations blocks the version by name', async (t) => {
  const { cluster, steps, deploy, reasonOf, untilActive } = await start(t, some(10));
  await deploy(release(users.index('mail', ['mail'], { sinceVersion: 2 }), 2), [3]);
  await deploy(release(withMail, 2), [1, 2]);
  await cluster.run((await cluster.leader()).transferLeadership(1));
  await cluster.until(() =>
    /node 3 declares other indexes.* for version 2 than node 1/.test(reasonOf('VERSION_BLOCKED')),
  );
  assert.deepEqual([cluster.node(1).requestVersion(), steps], [1, []]);
  await deploy(release(withMail, 2), [3]);
  await untilActive();
  await cluster.agreedState();
});

for (const min of [1, 2]) {
  test(`a small table is filled by a step, with versions.min ${min}`, async (t) => {
    const { cluster, steps, deploy, untilActive } = await start(t, some(10));
    await cluster.advance(2000);
    await deploy(release(withMail, 2, { min }));
    await untilActive();
    assert.deepEqual([steps.length, (await cluster.run(cluster.node(1).queries.byMail())).length], [1, 10]);
  });
}

test('a failed fill counts the rows at fault, and names several', async (t) => {
  const rows = some(30).map((row) => ({ ...row, mail: row.id < 9 ? 'same' : row.mail }));
  const { cluster, deploy, reasonOf } = await start(t, rows);
  await deploy(release(withMail, 2));
  await cluster.until(() => reasonOf('MIGRATION_FAILED') !== undefined);
  const message = reasonOf('MIGRATION_FAILED');
  assert.match(message, /users.by.mail refuses 8 rows: the row \d cannot be indexed: .*"same".*; and 3 more/);
  assert.equal(message.match(/the row \d/g).length, 5);
});

test("an activation takes the entry's indexes, and a release that contradicts them stops", async (t) => {
  const open = async ({ app }: Release) => {
    const directory = temporaryDirectory();
    const replica = await new Replica(app.instantiate({ stateDirectory: () => directory }).stateMachine).open();
    t.after(() => replica.machine.close());
    return replica;
  };
  const seed = some(3);
  const leader = await open(release(withMail, 2, { seed }));
  const other = await open(release(users.index('mail', ['mail'], { sinceVersion: 2 }), 2, { seed }));
  for (const replica of [leader, other]) {
    replica.version = 2;
    await replica.apply([replica.machine.activationRequest(1, 2, leader.machine.declarations)]);
  }
  assert.equal(await other.checksum(), await leader.checksum());
  await assert.rejects(other.apply([{ command: 'remove', input: 0 }]), /declares an index .* which the state lacks/);
});

test('members that delete different rows in a migration do not activate it', async (t) => {
  const { cluster, deploy, reasonOf } = await start(t, some(10));
  const { command, define } = tableBuilder({ users });
  const commands = { put: command({ run: (db, rows: User[]) => rows.map((row) => db.users.insert(row)).length }) };
  for (const id of cluster.ids) {
    const migrations = { 2: (db) => void db.users.delete({ id: Math.min(id, 2) }) };
    await deploy({ app: define({ commands, versions: { min: 1, max: 2 }, migrations }) }, [id]);
  }
  await cluster.until(() => /has another result/.test(reasonOf('MIGRATION_FAILED')));
  assert.equal(cluster.node(1).requestVersion(), 1);
});
