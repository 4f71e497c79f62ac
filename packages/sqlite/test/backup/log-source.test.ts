import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { decodeBatches } from '../../src/backup/format.ts';
import { readSegment } from '../../src/backup/log-source.ts';
import { createDatabaseFile } from '../../src/file/database-file.ts';
import { ReplicaFile } from '../../src/file/replica-file.ts';
import { Replica } from '../../src/replica/replica.ts';
import { newPath } from '../support/replica.ts';

function newReplica(t: TestContext): Replica {
  const path = newPath(t);
  createDatabaseFile(path);
  const file = ReplicaFile.open(path);
  t.after(() => file.close());
  return Replica.open(file);
}

function execute(replica: Replica, text: string): Uint8Array {
  return replica.execute([(writer) => writer.exec(text)], new Uint8Array(0)).entry;
}

/** Stores a log in segments, and checks that a restore accepts all their entries and has the states that they name. */
async function assertRestores(t: TestContext, log: readonly Uint8Array[], checksum: string): Promise<void> {
  const batches = log.map((batch, at) => ({ index: at + 1, timeMs: 0, batch }));
  const read = async (index: number) => ({ batches: batches.slice(index - 1), nextIndex: log.length + 1 });
  const restored = newReplica(t);
  for (let from = { index: 0, timeMs: 0, checksum: restored.state.checksum }; from.index < log.length;) {
    const segment = await readSegment(read, from, { index: log.length, timeMs: 0, checksum });
    assert.ok(segment.type === 'segment', segment.type);
    for (const { batch } of decodeBatches(Buffer.from(segment.body))) {
      assert.notEqual(restored.apply(batch), 'rejected');
    }
    assert.equal(restored.state.checksum, segment.to.checksum);
    from = segment.to;
  }
}

test('a segment leaves out a large batch that was rejected because another one overwrote its parts', async (t) => {
  const [first, second] = [newReplica(t), newReplica(t)];
  const log = [execute(second, 'CREATE TABLE small (text)')];
  assert.deepEqual(
    [first, second].flatMap((replica) => log.map((entry) => replica.apply(entry))),
    ['applied', 'confirmed'],
  );
  const [lost = [], won = []] = [first, second].map((replica) => [
    ...replica.split(execute(replica, 'CREATE TABLE large AS SELECT randomblob(2.5e6)')),
  ]);
  const append = (entries: readonly Uint8Array[]): unknown =>
    entries.map((entry) => log.push(entry) && second.apply(entry)).at(-1);
  append([...lost.slice(0, -1), ...won.slice(0, -1)]);
  assert.equal(append(lost.slice(-1)), 'rejected');
  await assertRestores(t, log, second.state.checksum);
  assert.equal(append(won.slice(-1)), 'confirmed');
  assert.equal(append(lost), 'rejected');
  await assertRestores(t, log, second.state.checksum);
  append([execute(second, 'DELETE FROM large')]);
  await assertRestores(t, log, second.state.checksum);
});
