/** What an ordinary restore does to timers and effects, as docs/reference/timers-and-effects.md describes it. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { until } from '../../../../test/support/until.ts';
import { appBuilder } from '../../src/app/index.ts';
import { secretOf } from '../../src/base/entry-secret.ts';
import { backUpNode, inspectState, inspectStorage, restoreBackup } from '../../src/offline/index.ts';
import { startNode } from '../../src/start/start-node.ts';
import { SILENT } from '../support/cluster.ts';

test('after a restore, a pending effect keeps its key, and the effects of repeated commands get new keys', async (t) => {
  const deliveries = new Map<string, string[]>();
  let isReceiverUp = false;
  const deliver = (input: string, { key }: { readonly key: string }): void => {
    assert.ok(isReceiverUp);
    deliveries.set(input, [...(deliveries.get(input) ?? []), key]);
  };
  const { command, effect, define } = appBuilder(() => ({}));
  const retries = { maxAttempts: 1e6, backoffMs: 20, maxBackoffMs: 20 };
  const mail = effect({ run: deliver, ...retries });
  const confirm = command({ run: (_state, _result: unknown, { emit }) => emit(mail, 'result') });
  const charge = effect({ run: deliver, onResult: confirm, ...retries });
  const ring = command({ run: (_state, _input: null, { emit, timer }) => emit(mail, `${timer?.key} ${timer?.atMs}`) });
  const begin = command({
    run(_state, atMs: number, { emit, schedule }) {
      emit(charge, 'pending');
      schedule('alarm', ring, null, { atMs });
    },
  });
  const app = define({ commands: { begin }, internalCommands: { ring, confirm }, effects: { mail, charge } });
  const [root, [address = '']] = [temporaryDirectory(), await freeAddresses(1)];
  const [original, restored, file] = [join(root, 'original'), join(root, 'restored'), join(root, 'backup')];
  const start = async (directory: string) => {
    const node = await startNode({ id: 1, address, peers: [address], directory, logger: SILENT, app });
    t.after(() => node.shutdown());
    return node;
  };
  const untilDelivered = (count: number): Promise<void> =>
    until(() => [...deliveries.values()].filter((keys) => keys.length >= count).length === 3);

  const node = await start(original);
  await node.ensureLinearizable();
  const atMs = Date.now() + 5000;
  await node.commands.begin(atMs);
  await backUpNode(node, { file });
  assert.ok(Date.now() < atMs, 'the backup must precede the timer');
  isReceiverUp = true;
  await untilDelivered(1);
  await node.shutdown();
  await restoreBackup({ file, directory: restored, nodeId: 1, address });
  await start(restored);
  await untilDelivered(2);

  const keyCounts = Object.fromEntries([...deliveries].map(([input, keys]) => [input, new Set(keys).size]));
  assert.deepEqual(keyCounts, { pending: 1, result: 2, [`alarm ${atMs}`]: 2 });
});

test('a restored node makes no first write for its expired keys, and removes them afterwards', async (t) => {
  const { command, define } = appBuilder(() => ({ count: 0 }));
  const app = define({ commands: { add: command({ run: (state) => ++state.count }) }, keyRetentionMs: 1000 });
  const [root, [address = '']] = [temporaryDirectory(), await freeAddresses(1)];
  const [restored, file] = [join(root, 'restored'), join(root, 'backup')];
  const options = { id: 1, address, peers: [address], logger: SILENT, app };
  const original = await startNode({ ...options, directory: join(root, 'original') });
  t.after(() => original.shutdown());
  await original.commands.add(undefined, { idempotencyKey: 'a' });
  await backUpNode(original, { file });
  await original.shutdown();
  await restoreBackup({ file, directory: restored, nodeId: 1, address });

  const node = await startNode({ ...options, directory: restored });
  t.after(() => node.shutdown());
  const dueMs = () => node.metrics().app?.nextKeyExpiryMs;
  await until(() => Date.now() > (dueMs() ?? 0) + 1000);
  assert.ok(node.raft.runtime.restoreCheck.isTentative);
  await node.commands.add();
  await until(() => dueMs() === null);
});

test('neither inspect, the metrics nor the log messages show the secret of the cluster', async (t) => {
  const { command, define } = appBuilder(() => ({}));
  const app = define({ commands: { tell: command({ run: (_state, _input, context) => secretOf(context) }) } });
  const [root, [address = '']] = [temporaryDirectory(), await freeAddresses(1)];
  const [directory, file] = [join(root, 'data'), join(root, 'backup')];
  const shown: unknown[] = [];
  const log = (...parts: unknown[]): void => void shown.push(parts);
  const logger = { debug: log, info: log, warn: log, error: log };
  const node = await startNode({ id: 1, address, peers: [address], directory, logger, app });
  t.after(() => node.shutdown());
  const secret = String((await node.commands.tell()).value);
  await backUpNode(node, { file });
  shown.push(node.metrics(), node.health());
  await node.shutdown();

  const { entries } = await inspectStorage({ directory, fromIndex: 1, limit: 100 });
  const payloads = entries.map(({ payload }) => Buffer.from(payload).toString('latin1'));
  assert.ok(payloads.includes('\x07\x08\0\0\0'), 'the upgrade is listed');
  shown.push(payloads, await Array.fromAsync((await inspectState({ path: file })).rows));
  const text = inspect(shown, { depth: null, maxArrayLength: null, maxStringLength: null });
  assert.ok(secret.length >= 64 && !text.includes(secret) && !text.includes(Buffer.from(secret).toString('hex')));
});
