import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { SqliteStateMachine } from '../../src/replica/state-machine/sqlite-state-machine.ts';
import { ReplicaFileError } from '../../src/sql/errors.ts';

const IDENTITY = { nodeId: 1, instanceId: 'a', clusterId: 'shop', clusterName: 'test' };

for (const moment of ['before', 'during'] as const) {
  test(`a corrupt database that is closed ${moment} a restore stays closed`, async (t) => {
    const create = () => new SqliteStateMachine(join(temporaryDirectory(), 'db'));
    const [source, target] = [create(), create()];
    await Promise.all([source.open(IDENTITY), target.open(IDENTITY)]);
    const snapshot = await source.snapshot();
    t.after(async () => {
      await snapshot.close();
      await Promise.all([source.close(), target.close()]);
    });
    target.stored.onApplyFailure(new ReplicaFileError('DIVERGED', 'injected'));
    assert.equal(target.condition, 'corrupt');
    async function* chunks(): AsyncGenerator<Uint8Array> {
      await target.close();
      yield* snapshot.chunks();
    }
    if (moment === 'before') {
      await target.close();
    }
    const { lastApplied, ...rest } = snapshot.applied;
    await assert.rejects(
      target.restore({ ...rest, id: '', lastLogId: lastApplied }, snapshot.codecId, chunks()),
      /is not open/,
    );
    assert.equal(target.stored.file, null);
  });
}
