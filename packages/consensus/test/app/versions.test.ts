/** What happens when a request version is activated, and what must not happen before. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { ReplayDiffersError } from 'zlayer-consensus';
import { appBuilder, type NodeApp } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';
import { failureOf, startReleases } from './support.ts';

const { command, effect, define } = appBuilder((): string[] => []);
const add = command({ run: (log, text: string) => log.push(text) });

describe('a migration', () => {
  const note = (log: string[], { version }: { version: number }): void => void log.push(`migration ${version}`);

  test('runs once, at the same entry on all nodes, whether they replay their log or restore a snapshot', async () => {
    const { cluster, deploy } = await startReleases(define({ commands: { add } }));
    const next = define({ commands: { add }, versions: { min: 1, max: 4 }, migrations: { 4: note, 2: note } });
    for (const id of cluster.ids) {
      await cluster.run(cluster.node(id).commands.add(`before ${id}`));
      await deploy(id, next);
    }
    await cluster.until(() => cluster.node(1).requestVersion() === 4);
    await cluster.run(cluster.node(1).commands.add('after'));
    await cluster.run(cluster.node(1).raft.trigger().snapshot());
    await deploy(1, next);
    await deploy(2, next);
    const expected = ['before 1', 'before 2', 'before 3', 'migration 2', 'migration 4', 'after'];
    assert.deepEqual(await cluster.agreedState(), expected);
  });

  test('runs in a new cluster, also with a plain apply', async () => {
    const cluster = await startTestCluster({
      initialState: (): string[] => [],
      apply: (log, text: string) => log.push(text),
      versions: { min: 3, max: 3 },
      migrations: { 2: note, 3: note },
    });
    await cluster.until(() => cluster.node(1).requestVersion() === 3);
    assert.deepEqual(await cluster.agreedState(), ['migration 2', 'migration 3']);
  });

  test('is checked when it is defined', () => {
    const versions = { min: 1, max: 2 };
    for (const migrations of [{ 1: note }, { 3: note }, { two: note }, [note], new Map([[2, note]])]) {
      // The cast is wrong on purpose.
      assert.throws(() => define({ commands: {}, versions, migrations: migrations as never }), TypeError);
    }
    // @ts-expect-error: a migration must be synchronous
    assert.throws(() => define({ commands: {}, versions, migrations: { 2: async () => undefined } }), /neither async/);
    // @ts-expect-error: a migration changes the state in place
    define({ commands: {}, versions, migrations: { 2: (log) => [...log, 'new'] } });
  });
});

describe('a changed initial state', () => {
  const release = (initial: object) => {
    const { command, define } = appBuilder(() => ({ sold: 0, ...initial }));
    return define({ commands: { sell: command({ run: (state) => ++state.sold }) } });
  };

  for (const how of ['a graceful stop', 'a crash']) {
    test(`is refused after ${how}, unless the operator accepts it`, async (t) => {
      const { cluster, deploy } = await startReleases(release({}), 1);
      await cluster.run(cluster.node(1).commands.sell());
      await (how === 'a crash' ? cluster.advance(2000) : cluster.run(cluster.node(1).shutdown()));
      const refusal = await failureOf(deploy(1, release({ refunds: 0 })));
      assert.ok(refusal instanceof ReplayDiffersError);
      // A request may cause a difference in the replay of entries, on all nodes.
      assert.equal(/delete/.test(refusal.message), how === 'a graceful stop');
      assert.match(
        refusal.message,
        how === 'a crash' ? /the checksum of the state/ : /because initialState has changed/,
      );
      process.env['ZLAYER_ACCEPT_REPLAY'] = refusal.override;
      t.after(() => delete process.env['ZLAYER_ACCEPT_REPLAY']);
      const node = await deploy(1, release({ refunds: 0 }));
      assert.equal((await cluster.run(node.commands.sell())).value, 2);
      await cluster.run(node.shutdown());
      await deploy(1, release({ refunds: 0 }));
    });
  }

  test('on a new node is replaced by the state of the others', async () => {
    const { cluster, deploy } = await startReleases(release({}));
    await cluster.run(cluster.node(1).commands.sell());
    cluster.crash(3, { losesData: true });
    await deploy(3, release({ refunds: 0 }));
    await cluster.advance(5000);
    assert.deepEqual(await cluster.agreedState(), { sold: 1 });
  });
});

test('onResult, onDead and timers name a command only once its version is active', async () => {
  const release = (max: number): NodeApp<string[], { commands: { place(): Promise<unknown> } }> => {
    const note = command({ sinceVersion: max, run: (log, _input: unknown) => log.push('new command') });
    const isNew = max === 2;
    const mail = effect({ run: () => undefined, onResult: isNew ? note : undefined });
    const fax = effect({ run: () => assert.fail(), maxAttempts: 1, onDead: isNew ? note : undefined });
    const place = command({
      run(_log, _input, { emit, schedule }) {
        if (isNew) {
          schedule('note', note, null, { afterMs: 100 });
        }
        emit(mail, undefined);
        emit(fax, undefined);
      },
    });
    const internalCommands = isNew ? { note } : {};
    return define({ commands: { place }, internalCommands, effects: { mail, fax }, versions: { min: 1, max } });
  };
  const { cluster, deploy } = await startReleases(release(1));
  await deploy(1, release(2));
  await cluster.run((await cluster.leader()).transferLeadership(1));
  await cluster.run(cluster.node(1).commands.place());
  await cluster.advance(1000);
  assert.deepEqual([await cluster.agreedState(), cluster.node(1).metrics().app?.pendingTimers], [[], 0]);
  await deploy(1, release(1));

  for (const id of cluster.ids) {
    await deploy(id, release(2));
  }
  await cluster.until(() => cluster.node(1).requestVersion() === 2);
  await cluster.run(cluster.node(1).commands.place());
  await cluster.advance(1000);
  assert.equal((await cluster.agreedState()).length, 3);
});
