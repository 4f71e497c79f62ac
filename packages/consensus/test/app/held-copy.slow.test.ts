/** A restore under another name chooses whether timers and effects run. */
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { until } from '../../../../test/support/until.ts';
import { appBuilder } from '../../src/app/index.ts';
import { backUpNode, type RestoreOptions, restoreBackup } from '../../src/offline/index.ts';
import { startNode } from '../../src/start/start-node.ts';
import { SILENT } from '../support/cluster.ts';
import { untyped } from './support.ts';

async function site(t: TestContext) {
  const sent: string[] = [];
  const { command, effect, define } = appBuilder(() => ({}));
  const mail = effect({ run: (text: string) => void sent.push(text) });
  const ring = command({ run: (_state, _input: null, { emit }) => emit(mail, 'timer') });
  const order = command({
    run(_state, _input: undefined, { emit, schedule }) {
      emit(mail, 'order');
      schedule('alarm', ring, null, { afterMs: 0 });
    },
  });
  const noop = command({ run: () => undefined });
  const app = define({ commands: { order, noop }, internalCommands: { ring }, effects: { mail } });
  const [root, [address = '']] = [temporaryDirectory(), await freeAddresses(1)];
  const start = async (name: string, clusterName: string) => {
    const options = { id: 1, address, peers: [address], logger: SILENT, app, config: { clusterName } };
    const node = await startNode({ ...options, directory: join(root, name) });
    t.after(() => node.shutdown());
    await node.ensureLinearizable();
    return node;
  };
  type Node = Awaited<ReturnType<typeof start>>;
  const copy = async (from: Node, name: string, options: Partial<RestoreOptions> & { clusterName: string }) => {
    const file = join(root, `${name}.backup`);
    await backUpNode(from, { file });
    await from.shutdown();
    await restoreBackup({ file, directory: join(root, name), nodeId: 1, address, ...options });
    return await start(name, options.clusterName);
  };
  /** Makes an order, and gives its timer and its effect several entries' time to run. */
  const placeOrder = async (node: Node) => {
    await node.commands.order();
    for (let count = 0; count < 20; count += 1) {
      await node.commands.noop();
    }
  };
  return { root, sent, start, copy, placeOrder, production: await start('production', 'production') };
}

const warningsOf = (node: { health(): { reasons: readonly { code: string }[] } }) =>
  node.health().reasons.map(({ code }) => code);

test('another name without a choice is refused, and nothing is written', async (t) => {
  const { root, copy, production } = await site(t);
  await assert.rejects(copy(production, 'copy', { clusterName: 'staging' }), /--hold-effects.*--run-effects/);
  assert.ok(!existsSync(join(root, 'copy')));
});

for (const bumpIndex of [undefined, 0]) {
  test(`a hold lasts through restarts and backups, until it is released; bumpIndex ${bumpIndex}`, async (t) => {
    const { sent, start, copy, placeOrder, production } = await site(t);
    assert.equal(await production.effects.resume(), false);
    const first = await copy(production, 'first', { clusterName: 'staging', effects: 'hold', bumpIndex });
    await placeOrder(first);
    await first.shutdown();
    const second = await copy(await start('first', 'staging'), 'second', { clusterName: 'staging' });
    await placeOrder(second);
    assert.deepEqual([sent, warningsOf(second), second.health().ready], [[], ['EFFECTS_HELD'], true]);
    assert.equal(second.metrics().app?.pendingTimers, 1);

    assert.equal(await second.effects.resume(), true);
    await until(() => sent.length === 3 && warningsOf(second).length === 0);
    assert.deepEqual(sent.sort(), ['order', 'order', 'timer']);
  });
}

test("'run' ends the hold of a backup", async (t) => {
  const { sent, copy, placeOrder, production } = await site(t);
  const held = await copy(production, 'held', { clusterName: 'staging', effects: 'hold' });
  await placeOrder(held);
  await copy(held, 'renamed', { clusterName: 'orders', effects: 'run' });
  await until(() => sent.length === 2);
});

test('nothing ends a permanent hold', async (t) => {
  const { copy, production } = await site(t);
  await untyped(production).propose({ system: 'hold', hold: 'permanent' });
  const node = await copy(production, 'copy', { clusterName: 'orders', effects: 'run' });
  await assert.rejects(node.effects.resume(), /held permanently/);
  assert.equal(node.metrics().app?.hold, 'permanent');
});
