import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { ConsensusNodeBuilder, type Migrations, openDurableStorage } from 'zlayer-consensus';
import { MemHub } from 'zlayer-consensus/network/memory';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { until } from '../../../../test/support/until.ts';
import { LmdbStateMachine, type StateTransaction } from '../../src/index.ts';

async function starter() {
  const directory = temporaryDirectory();
  return async (max: number, migrations: Migrations<StateTransaction> = {}) => {
    const stateMachine = new LmdbStateMachine<string, string>({
      directory: join(directory, 'state'),
      versions: { min: 1, max },
      migrations,
      apply: (transaction, request, { version }) => {
        transaction.table('requests').put(request, version);
        return `${request} ${version}`;
      },
    });
    const storage = await openDurableStorage({ directory });
    return await new ConsensusNodeBuilder<string, string>(1, 'a:1')
      .withConfig({ heartbeatIntervalMs: 20, electionTimeoutMinMs: 100, electionTimeoutMaxMs: 200 })
      .buildWith(storage, stateMachine, new MemHub().network('a:1'));
  };
}

test('remembers the active request version across a restart', async () => {
  const start = await starter();
  const first = await start(1);
  await first.bootstrap();
  assert.equal(await first.propose('a'), 'a 1');
  await first.shutdown();
  const second = await start(2);
  await second.wait().metrics(() => second.requestVersion() === 2, 'version 2');
  assert.equal(await second.propose('b'), 'b 2');
  await second.shutdown();
  await assert.rejects(start(1), /up to 1; start a release that supports version 2/);
  const third = await start(3);
  assert.ok(third.requestVersion() >= 2);
  await third.shutdown();
});

test('runs a migration once, and stores nothing of one that fails', async () => {
  const start = await starter();
  const first = await start(1);
  await first.bootstrap();
  await first.propose('a');
  await first.shutdown();
  const count = (transaction: StateTransaction): void => {
    const runs = transaction.table<string, number>('runs');
    runs.put('count', (runs.get('count') ?? 0) + transaction.table('requests').count());
  };
  const broken = await start(2, { 2: (transaction) => assert.ok(count(transaction)) });
  const failure = () => broken.health().reasons.find(({ code }) => code === 'MIGRATION_FAILED');
  await until(() => failure() !== undefined && broken.raft.runtime.stateMachine.recordedFailure !== null);
  assert.match(failure()?.message ?? '', /^the migration to version 2 failed/);
  assert.equal(await broken.propose('a'), 'a 1');
  await broken.shutdown();
  const previous = await start(1);
  assert.equal(await previous.read((transaction) => transaction.table('runs').count()), 0);
  await previous.shutdown();
  for (const _ of ['migrates', 'has migrated']) {
    const node = await start(2, { 2: count });
    await until(() => node.requestVersion() === 2);
    assert.equal(await node.propose('b'), 'b 2');
    assert.equal(await node.read((transaction) => transaction.table('runs').get('count')), 1);
    await node.shutdown();
  }
});
