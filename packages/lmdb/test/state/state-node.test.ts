/** A node with an on-disk state that restarts with an older state, or none. */
import assert from 'node:assert/strict';
import { cpSync, readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { MemHub } from '../../../consensus/src/adapters/network/memory/index.ts';
import { openDurableStorage } from '../../../consensus/src/adapters/storage/data-directory.ts';
import type { ConsensusNode } from '../../../consensus/src/node/consensus-node.ts';
import { ConsensusNodeBuilder } from '../../../consensus/src/node/consensus-node-builder.ts';
import { LmdbStateMachine } from '../../src/store/lmdb-state-machine.ts';
import { makeDirectory } from './state-kit.ts';

interface Running {
  readonly node: ConsensusNode<number, number>;
  readonly machine: LmdbStateMachine<number, number>;
}

/** Starts a node that records every apply, so that a skipped or duplicated entry is visible. */
async function startNode(context: TestContext, directory: string, snapshotLogsSinceLast = 0): Promise<Running> {
  const storage = await openDurableStorage({ directory });
  const machine = new LmdbStateMachine<number, number>({
    directory: storage.stateDirectory,
    apply(transaction, add) {
      const totals = transaction.table<string, number>('totals');
      const total = (totals.get('total') ?? 0) + add;
      totals.put('total', total);
      totals.put(`row ${total}`, total);
      return total;
    },
  });
  const node = await new ConsensusNodeBuilder<number, number>(1, 'a:1')
    .withConfig({ maxInSnapshotLogToKeep: 10, snapshotLogsSinceLast })
    .buildWith(storage, machine, new MemHub().network('a:1'));
  context.after(() => node.shutdown());
  await node.bootstrapIfNeeded({ peers: [node.address] });
  return { node, machine };
}

/** Adds 1 `times` times, starting at the total `from`. Each total must be returned exactly once. */
async function count({ node, machine }: Running, from: number, times: number): Promise<void> {
  const results = await Promise.all(Array.from({ length: times }, () => node.propose(1)));
  assert.deepEqual(
    results.sort((a, b) => a - b),
    Array.from({ length: times }, (_, i) => from + 1 + i),
  );
  const rows = await node.read(() => machine.read((transaction) => [...transaction.table('totals').range()].length));
  assert.equal(rows, from + times + 1);
}

test('catches up from any older state using its log and snapshots, applying each entry once', async (context) => {
  const [directory, copies] = [makeDirectory(context), makeDirectory(context)];
  const state = join(directory, 'state');
  const older = join(copies, 'older');
  const newer = join(copies, 'newer');

  const first = await startNode(context, directory);
  await count(first, 0, 300);
  await first.node.shutdown();
  cpSync(state, older, { recursive: true });

  // The log reaches back to the older state.
  const second = await startNode(context, directory);
  await count(second, 300, 200);
  await second.node.shutdown();
  rmSync(state, { recursive: true });
  cpSync(older, state, { recursive: true });
  const third = await startNode(context, directory);
  await count(third, 500, 50);

  // Now the log no longer reaches it, but a snapshot covers the gap.
  const snapshot = await third.node.raft.trigger().snapshot();
  assert.ok(snapshot !== null && snapshot.codecId === 'zlayer-lmdb-state/1');
  await count(third, 550, 100);
  await third.node.raft.trigger().purgeLog(snapshot.meta.lastLogId.index);
  await count(third, 650, 10);
  await third.node.shutdown();
  cpSync(state, newer, { recursive: true });
  for (const [from, replace] of [
    [660, () => cpSync(older, state, { recursive: true })],
    [670, () => undefined],
    [680, () => cpSync(newer, state, { recursive: true })],
  ] as const) {
    rmSync(state, { recursive: true });
    replace();
    const again = await startNode(context, directory);
    await count(again, from, 10);
    await again.node.shutdown();
  }
});

test('compacts its log without a snapshot file, and then refuses to start without its state', async (context) => {
  const [directory, crashed] = [makeDirectory(context), makeDirectory(context)];
  const first = await startNode(context, directory, 50);
  await count(first, 0, 60);
  await first.node.wait().metrics(({ purged }) => purged.index > 0, 'the purge');
  assert.deepEqual(
    readdirSync(join(directory, 'snapshots')).filter((name) => name.endsWith('.snapshot')),
    [],
  );
  // A crash would leave the state as of the flush.
  cpSync(join(directory, 'state', 'state-1'), join(crashed, 'state-1'), { recursive: true });
  await count(first, 60, 10);
  await first.node.shutdown();

  rmSync(join(directory, 'state'), { recursive: true });
  await assert.rejects(startNode(context, directory, 50), { code: 'CORRUPTION', message: /were purged from the log/ });
  rmSync(join(directory, 'state'), { recursive: true });
  cpSync(crashed, join(directory, 'state'), { recursive: true });
  const second = await startNode(context, directory, 50);
  await count(second, 70, 1);
  await second.node.shutdown();
});

test('does not let the log be purged for a database file that was removed', async (context) => {
  const directory = makeDirectory(context);
  const machine = new LmdbStateMachine({ directory, apply: () => undefined });
  await machine.open();
  rmSync(join(directory, 'state-1', 'data.mdb'));
  const removed = { code: 'STORAGE', message: /data\.mdb was removed or replaced/ };
  await assert.rejects(machine.inPlaceSnapshot.flush(), removed);
  await assert.rejects(machine.checkFiles(), removed);
  await machine.close();
});
