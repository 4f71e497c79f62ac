import assert from 'node:assert/strict';
import { once } from 'node:events';
import { join } from 'node:path';
import { test } from 'node:test';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { NodeProcess } from '../../../test/support/node-process.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { until } from '../../../test/support/until.ts';
import { CONFIG, newCluster, SILENT } from './support/databases.ts';

interface Page {
  readonly number: number;
  readonly author: number;
  /** The authors of all pages that the reporting node has. */
  readonly authors: readonly number[];
}

test('another node continues the task of a leader that was killed', async (t) => {
  const [root, peers] = [temporaryDirectory(), await freeAddresses(3)];
  const pages: Page[] = [];
  const nodes = peers.map((address, at) => {
    const options = JSON.stringify({ id: at + 1, address, peers, directory: join(root, `${at}`) });
    const node = new NodeProcess(t, [new URL('support/importer-process.ts', import.meta.url), options]);
    const collect = async (): Promise<never> => {
      for (;;) {
        pages.push(await node.nextMessage<Page>());
      }
    };
    // `collect` rejects when the process has exited.
    return { node, collected: collect().catch(() => undefined) };
  });
  await until(() => pages.length >= 5);
  const killedId = pages.at(-1)?.author ?? assert.fail();
  await nodes[killedId - 1]?.node.kill();
  await nodes[killedId - 1]?.collected;
  const countBefore = pages.length;
  await until(() => pages.length >= countBefore + 5);
  const last = pages.at(-1) ?? assert.fail();
  assert.notEqual(last.author, killedId);
  assert.equal(last.authors.length, last.number + 1);
  assert.deepEqual(
    pages.map(({ number }) => last.authors[number]),
    pages.map(({ author }) => author),
  );
});

for (const thread of ['worker', 'application'] as const) {
  test(`a transfer aborts a task and waits for it, with the node on the ${thread} thread`, async (t) => {
    const open = await newCluster(t, 2, { thread, config: { ...CONFIG, handoverTimeoutMs: 60_000 } });
    const nodes = (await Promise.all([open(1), open(2)])).map(({ node }) => node);
    const events: string[] = [];
    const cleanup = Promise.withResolvers<void>();
    const leftSignals: AbortSignal[] = [];
    for (const node of nodes) {
      node.whileLeader((signal) => leftSignals.push(signal));
      node.whileLeader(async (signal) => {
        events.push(`start ${node.nodeId}`);
        await once(signal, 'abort');
        events.push(`abort ${node.nodeId}`);
        await cleanup.promise;
      });
    }
    await until(() => events.length === 1 && leftSignals.length === 1);
    const [first, second] = nodes[0]?.isLeader() ? nodes : nodes.toReversed();
    assert.ok(first !== undefined && second !== undefined);
    const transfer = first.transferLeadership(second.nodeId, { timeoutMs: 60_000 });
    await until(() => events.length === 2);
    assert.deepEqual([first.isLeader(), leftSignals[0]?.aborted], [true, true]);
    cleanup.resolve();
    await transfer;
    await until(() => events.length === 3);
    assert.deepEqual(events, [`start ${first.nodeId}`, `abort ${first.nodeId}`, `start ${second.nodeId}`]);
  });

  test(`a task is restarted after an error, and ends with close, with the node on the ${thread} thread`, async (t) => {
    const errors: string[] = [];
    const logger = { ...SILENT, error: (fields: object) => void errors.push(Object(fields).error.message) };
    const database = await (await newCluster(t, 1, { thread, logger }))(1);
    const removedSignals: AbortSignal[] = [];
    const remove = database.node.whileLeader((signal) => removedSignals.push(signal));
    const task = t.mock.fn(async (signal: AbortSignal) => {
      assert.ok(task.mock.callCount() > 0, 'the first run fails');
      await once(new EventTarget(), 'never', { signal });
    });
    database.node.whileLeader(task);
    await until(() => task.mock.callCount() === 2);
    remove();
    assert.deepEqual(
      removedSignals.map(({ aborted }) => aborted),
      [true],
    );
    const closing = database.close();
    assert.equal(task.mock.calls[1]?.arguments[0].aborted, true);
    await closing;
    assert.deepEqual([errors.length, task.mock.callCount()], [1, 2]);
    assert.match(String(errors[0]), /the first run fails/);
    assert.throws(() => database.node.whileLeader(task), { code: 'STOPPED' });
  });
}
