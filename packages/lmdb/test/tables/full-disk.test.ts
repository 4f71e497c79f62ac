/** An application on tables can delete while its disk is nearly full. */
import assert from 'node:assert/strict';
import { statfsSync } from 'node:fs';
import { test } from 'node:test';
import { startNode } from 'zlayer-consensus';
import { reject } from 'zlayer-consensus/app';
import { ConsensusClient } from 'zlayer-consensus/client';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { until } from '../../../../test/support/until.ts';
import { table, tableBuilder } from '../../src/index.ts';
import { settingsIn } from './users.ts';

const { command, query, define } = tableBuilder({ notes: table<{ id: number; text: string }>().key('id') });
const add = command({ run: (db, id: number) => void db.notes.insert({ id, text: 'x'.repeat(100) }) });
const rewrite = command({
  run: (db, id: number) => void db.notes.update({ id }, (row) => void Object.assign(row, { text: 'y'.repeat(100) })),
});
const remove = command({ run: (db, id: number) => (id < 0 ? reject({ code: 'NO' }) : db.notes.delete({ id })) });
const purge = command({
  run(db, to: number, { schedule, timer }) {
    const [first] = timer === null ? [] : db.notes.range({ to });
    if (timer === null || (first !== undefined && db.notes.delete(first))) {
      schedule('purge', purge, to, { afterMs: timer === null ? 2000 : 0 });
    }
  },
});
const app = define({
  commands: { add, rewrite, remove, purge },
  queries: { count: query({ run: (db) => db.notes.count() }) },
});

test('commands and timers that free space pass, until three quarters of the reserve are gone', async (t) => {
  const settings = await settingsIn(temporaryDirectory());
  const { bavail, bsize } = statfsSync(settings.directory);
  const startWithReserve = async (factor: number) => {
    const config = { ...settings.config, minFreeDiskBytes: Math.round(factor * bavail * bsize) };
    const node = await startNode({ ...settings, config, app });
    t.after(() => node.shutdown());
    await until(() => factor === 0 || node.health().reasons.some(({ code }) => code === 'NO_SPACE'));
    return node;
  };
  let node = await startWithReserve(0);
  await Promise.all([0, 1, 2, 3, 4, 5].map((id) => node.commands.add(id)));
  await node.commands.purge(3);
  await node.shutdown();
  node = await startWithReserve(2);
  for (const call of [
    node.commands.add(9),
    node.commands.rewrite(5),
    node.commands.remove(-1),
    node.commands.purge(9),
  ]) {
    await assert.rejects(call, { code: 'NO_SPACE' });
  }
  await using client = new ConsensusClient({ endpoints: settings.peers });
  const removeOnce = (idempotencyKey: string) => client.app<typeof app>().commands.remove(3, { idempotencyKey });
  const results = [await removeOnce('a'), await removeOnce('a'), await removeOnce('b')];
  assert.deepEqual(
    results.map(({ value }) => value),
    [true, true, false],
  );
  await until(async () => (await node.queries.count()) === 2);
  await node.shutdown();
  node = await startWithReserve(8);
  await assert.rejects(node.commands.remove(4), { code: 'NO_SPACE' });
});
