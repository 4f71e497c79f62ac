import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { describe, type TestContext, test } from 'node:test';
import { IndeterminateError, msgpackCodec, NoSpaceError } from 'zlayer-consensus';
import { installCopy, writeCopy } from '../../src/file/database-file.ts';
import type { ApplyOutcome } from '../../src/replica/replica.ts';
import type { Proposer } from '../../src/replica/state-machine/entry-proposer.ts';
import { SqliteStateMachine } from '../../src/replica/state-machine/sqlite-state-machine.ts';
import { sql } from '../../src/sql/sql.ts';
import { newPath } from '../support/replica.ts';
import { applyEntries } from '../support/steps.ts';

const CODEC = msgpackCodec<Uint8Array, ApplyOutcome>();
const FULL = new NoSpaceError([1, 2], 1000);

async function openWith(t: TestContext, propose: Proposer['propose']): Promise<SqliteStateMachine> {
  const machine = new SqliteStateMachine(newPath(t));
  machine.connect({ propose });
  await machine.open({ nodeId: 1, clusterName: 'a', instanceId: 'a', clusterId: 'a' });
  return machine;
}

const create = (writer: DatabaseSync): void => writer.exec('CREATE TABLE IF NOT EXISTS item (text)');

describe('a pending batch', () => {
  test('neither blocks a snapshot nor appears in it', async (t) => {
    const { promise: proposed, resolve: propose } = Promise.withResolvers<Uint8Array>();
    const machine = await openWith(t, async (batch) => {
      propose(batch);
      return 'duplicate';
    });
    const created = machine.transaction(create);
    const payload = CODEC.encodeRequest(await proposed);
    const snapshot = await machine.snapshot();
    applyEntries(machine, [
      { logId: { term: 1, index: 1 }, count: 1, kind: 'normal', timeMs: 1, payload, membership: null },
    ]);
    await created;
    assert.deepEqual(machine.connection.all(sql`SELECT * FROM item`), []);
    const copy = newPath(t);
    await writeCopy(copy, snapshot.chunks());
    await snapshot.close();
    installCopy(copy);
    assert.equal(new DatabaseSync(copy).prepare('SELECT * FROM sqlite_schema').get(), undefined);
    await machine.close();
  });
});

describe('a batch whose proposal fails', () => {
  test('fails immediately if the disks are full', async (t) => {
    const machine = await openWith(t, () => Promise.reject(FULL));
    const runs = [machine.transaction(create), machine.transaction(create)];
    for (const run of runs) {
      await assert.rejects(run, FULL);
    }
    await machine.close();
  });

  test('is retried until it is decided if an earlier attempt may have succeeded', async (t) => {
    const errors = [new IndeterminateError('the leader is gone'), FULL];
    const machine = await openWith(t, async (batch) => {
      const error = errors.shift();
      if (error !== undefined) {
        throw error;
      }
      const payload = CODEC.encodeRequest(batch);
      applyEntries(machine, [
        { logId: { term: 1, index: 1 }, count: 1, kind: 'normal', timeMs: 1, payload, membership: null },
      ]);
      return 'confirmed';
    });
    await machine.transaction(create);
    assert.deepEqual(errors, []);
    await machine.close();
  });
});
