/** Failed commands, expired keys, holds and the cluster's secret, on declared tables and through a backup. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { startNode } from 'zlayer-consensus';
import { backUpNode, restoreBackup } from 'zlayer-consensus/offline';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { until } from '../../../../test/support/until.ts';
import { secretOf } from '../../../consensus/src/base/entry-secret.ts';
import { SILENT } from '../../../consensus/test/support/cluster.ts';
import { table, tableBuilder } from '../../src/index.ts';

test('a backup has the letters and the secret, but no expired key, and its copy holds its effects', async (t) => {
  const charges: string[] = [];
  const { command, query, effect, define } = tableBuilder({
    orders: table<{ id: string; receipt?: string }>().key('id'),
  });
  const paid = command({
    run: (db, { input: id, result }: { input: string; result: string }) =>
      db.orders.update({ id }, (order) => void Object.assign(order, { receipt: result })),
  });
  const charge = effect({ run: (id: string) => `receipt ${charges.push(id)}`, onResult: paid });
  const commands = {
    pay: command({ run: (_db, id: string, { emit }) => emit(charge, id) }),
    add: command({ run: (db, id: string) => db.orders.insert({ id }) }),
    erase: command({ run: (db, id: string) => db.orders.delete({ id }) }),
    tell: command({ run: (_db, _input: undefined, context) => secretOf(context) }),
  };
  const queries = { receiptOf: query({ run: (db, id: string) => db.orders.get({ id })?.receipt }) };
  const app = define({ commands, queries, internalCommands: { paid }, effects: { charge }, keyRetentionMs: 300 });
  const [root, [address = '']] = [temporaryDirectory(), await freeAddresses(1)];
  const [directory, file] = [join(root, 'copy'), join(root, 'backup')];
  const options = { id: 1, address, peers: [address], logger: SILENT, app };

  const original = await startNode({ ...options, directory: join(root, 'original') });
  t.after(() => original.shutdown());
  const secret = await original.commands.tell(undefined);
  await original.commands.add('ada@example.com', { idempotencyKey: 'k' });
  await original.commands.erase('ada@example.com');
  const { value: key } = await original.commands.pay('a');
  await original.wait().metrics(({ app: status }) => status?.nextKeyExpiryMs === null && status.effects[1]?.dead === 1);
  await backUpNode(original, { file });
  await original.shutdown();
  assert.ok(!readFileSync(file).includes('ada@example.com'));

  await restoreBackup({ file, directory, nodeId: 1, address, clusterName: 'staging', effects: 'hold' });
  const copy = await startNode({ ...options, directory, config: { clusterName: 'staging' } });
  t.after(() => copy.shutdown());
  await copy.commands.pay('a');
  await copy.commands.add('a');
  await copy.deadLetters.retry(`onResult:${key}`);
  assert.deepEqual([await copy.queries.receiptOf('a'), charges], ['receipt 1', ['a']]);
  assert.deepEqual([await copy.commands.tell(undefined), typeof secret.value], [secret, 'string']);
  await copy.effects.resume();
  await until(() => charges.length === 2);
});
