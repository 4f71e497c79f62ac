/** Starting a node with corrupt snapshots, using the real snapshot store on a simulated disk. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LOG_IDENTITY } from '../../../../testing/src/conformance/fixture.ts';
import { MemFileSystem } from '../../../../testing/src/simulated/disk/mem-file-system.ts';
import { FileSnapshotStore } from '../../../src/adapters/storage/index.ts';
import { CorruptionError } from '../../../src/base/errors.ts';
import { type LogId, logId, NO_LOG_ID } from '../../../src/core/ids.ts';
import type { InitialState } from '../../../src/core/state.ts';
import { loadInitialState } from '../../../src/engine/recovery/recovery.ts';
import { entries, unbatched } from '../../support/fake-node.ts';
import { START_PORTS } from '../../support/fake-ports.ts';
import { FakeStateMachine } from '../../support/fake-state-machine.ts';
import { FakeLogStore } from '../../support/fake-stores.ts';
import { override } from '../../support/override.ts';
import { openState } from '../../support/wrap-state.ts';

const OPEN = { nodeId: 1, clusterName: 'test', newInstanceId: 'i' };
const LAST = 40;
const NEWEST = 30;
const OLDER = 20;
const directory = '/node/snapshots';
const newestPath = `${directory}/0000000000000002.snapshot`;

/** Returns a disk whose snapshot at `NEWEST` has replaced one at `OLDER`. */
async function diskOfNode(): Promise<MemFileSystem> {
  const fileSystem = new MemFileSystem();
  const store = new FileSnapshotStore({ directory, fileSystem });
  await store.open(LOG_IDENTITY);
  const stateMachine = new FakeStateMachine();
  for (const index of [OLDER, NEWEST]) {
    stateMachine.applyEntries(entries(1, stateMachine.applied().lastApplied.index + 1, index + 1).map(unbatched));
    const view = await stateMachine.snapshot();
    const { lastApplied, lastTimeMs, membership } = view.applied;
    const writer = await store.create(
      { id: `s${index}`, lastLogId: lastApplied, lastTimeMs, membership },
      view.codecId,
    );
    for await (const chunk of view.chunks()) {
      await writer.write(chunk);
    }
    await writer.publish();
    await writer.close({ keep: false });
  }
  await store.close();
  return fileSystem;
}

interface Start {
  readonly initial: InitialState;
  readonly stateMachine: FakeStateMachine;
}

/** Starts a node whose log is purged up to `purgedIndex`. */
async function start(
  fileSystem: MemFileSystem,
  purgedIndex: number,
  { stateMachine = new FakeStateMachine() } = {},
): Promise<Start> {
  const log = new FakeLogStore();
  await log.open(OPEN);
  if (purgedIndex > 0) {
    await log.purge(logId(1, purgedIndex));
  }
  await log.saveHardState({ term: 1, votedFor: null, promiseMs: 0, lostUpTo: null });
  await log.append(entries(1, purgedIndex + 1, LAST + 1));
  await log.saveCommitted(logId(1, LAST));
  await log.close();
  const snapshotStore = new FileSnapshotStore({ directory, fileSystem });
  const parts = {
    logStore: log,
    logState: await log.open(OPEN),
    snapshotStore,
    snapshot: await snapshotStore.open(LOG_IDENTITY),
  };
  const initial = await loadInitialState({
    ...parts,
    ...START_PORTS,
    ...(await openState(stateMachine)),
  });
  await snapshotStore.close();
  return { initial, stateMachine };
}

/** The bit to flip: in the header, which is detected on opening, or in a block, which is detected on reading. */
const bits = [
  ['header', 200],
  ['bytes', 8 * 250],
] as const;

const all = entries(1, 1, LAST + 1).map(({ logId: { index } }) => `r${index}`);

for (const [where, bit] of bits) {
  test(`starts from a complete log once a snapshot with corrupt ${where} is quarantined`, async () => {
    const fileSystem = await diskOfNode();
    fileSystem.flipBit(newestPath, bit);
    if (where === 'bytes') {
      await assert.rejects(start(fileSystem, 0), CorruptionError);
    }
    const { initial, stateMachine } = await start(fileSystem, 0);
    assert.deepEqual(stateMachine.state, all);
    assert.deepEqual([initial.applied, initial.snapshot], [at(LAST), NO_LOG_ID]);
  });

  test(`fails on a snapshot with corrupt ${where}, and names the file at every start`, async () => {
    const fileSystem = await diskOfNode();
    fileSystem.flipBit(newestPath, bit);
    for (const problem of ['is corrupt at byte \\d+: ', 'quarantined by an earlier run']) {
      await assert.rejects(start(fileSystem, OLDER), (error: unknown) => {
        assert.ok(error instanceof CorruptionError);
        assert.match(error.message, new RegExp(`${newestPath}.*${problem}`));
        assert.match(error.message, /remove this node .* only if the whole cluster/);
        return true;
      });
    }
    assert.ok(fileSystem.filePaths().includes(`${newestPath}.damaged`));
  });

  test(`does not need a snapshot with corrupt ${where} if the state is ahead of it`, async () => {
    const fileSystem = await diskOfNode();
    fileSystem.flipBit(newestPath, bit);
    const stateMachine = new FakeStateMachine();
    stateMachine.isDurable = true;
    stateMachine.applyEntries(entries(1, 1, 36).map(unbatched));
    const { initial } = await start(fileSystem, NEWEST, { stateMachine });
    assert.deepEqual([initial.applied, stateMachine.state], [at(LAST), all]);
  });
}

test("detects corruption even if the state machine wraps the store's error", async () => {
  const fileSystem = await diskOfNode();
  fileSystem.flipBit(newestPath, 8 * 250);
  const inner = new FakeStateMachine();
  const stateMachine = override(inner, {
    restore: async (meta, codecId, chunks) => {
      await inner.restore(meta, codecId, chunks).catch((cause: unknown) => {
        throw new Error('it could not be restored', { cause });
      });
    },
  });
  await assert.rejects(start(fileSystem, OLDER, { stateMachine }), { code: 'CORRUPTION', message: /corrupt at byte/ });
});

test('fails on an error other than corruption, and leaves the snapshot in place', async () => {
  const fileSystem = await diskOfNode();
  const stateMachine = new FakeStateMachine();
  stateMachine.gate.failNext('restore');
  await assert.rejects(start(fileSystem, OLDER, { stateMachine }), /injected/);
  assert.ok(fileSystem.filePaths().includes(newestPath));
});

function at(index: number): LogId {
  return logId(1, index);
}
