/** For each kind of inconsistent directory, `verifyStorage` must predict exactly what a real start then does. */

import assert from 'node:assert/strict';
import { cp, readdir, readFile, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { openStateReader } from '../../../lmdb/src/index.ts';
import { openDurableStorage } from '../../src/adapters/storage/data-directory.ts';
import { FileLogStore, FileSnapshotStore } from '../../src/adapters/storage/index.ts';
import type { LogStore } from '../../src/base/ports/log-store.ts';
import { blankEntry } from '../../src/core/entry.ts';
import { COUNTER_MAX, logId } from '../../src/core/ids.ts';
import { type RecoveryProblem, restoreBackup, verifyStorage } from '../../src/offline/index.ts';
import { backUpNode } from '../../src/offline/node-backup.ts';
import { addressOf } from '../support/cluster.ts';
import { compact, type KvNode, startOnDisk, Workspace, write } from './durable-cluster.ts';

const HARD_STATE = { term: 5, votedFor: null, promiseMs: 0, lostUpTo: null };

/**
 * A stopped voter whose only peer is down, so that a start applies nothing beyond its plan. Its log has entries 11 to 30,
 * all committed in term 1, and it has a snapshot at 20.
 */
class Fixture {
  readonly directory: string;
  readonly #t: TestContext;
  readonly #workspace: Workspace;
  readonly #isStateOnDisk: boolean;

  constructor(t: TestContext, workspace: Workspace, isStateOnDisk: boolean) {
    this.directory = workspace.directory(1);
    this.#t = t;
    this.#workspace = workspace;
    this.#isStateOnDisk = isStateOnDisk;
  }

  async create(): Promise<void> {
    const [node, peer] = [await this.start(), await this.start(2)];
    const writeUpTo = (index: number): Promise<void> => write(node, index - node.metrics().lastLogIndex);
    await node.bootstrap();
    await node.addVoter(2, addressOf(2));
    await writeUpTo(10);
    await compact(node);
    await writeUpTo(20);
    await node.raft.trigger().snapshot();
    await writeUpTo(30);
    await Promise.all([node.raft.shutdown(), peer.raft.shutdown()]);
    // Its position depends on timing, and a start replays up to it even if the commit index is lower.
    await rm(join(this.directory, 'snapshots', 'state-checksum'), { force: true });
  }

  async start(id = 1): Promise<KvNode> {
    const workspace = this.#workspace;
    const starting = this.#isStateOnDisk ? startOnDisk(workspace, id, workspace.directory(id)) : workspace.start(id);
    return (await starting).node;
  }

  async editLog(edit: (logStore: LogStore) => Promise<unknown>): Promise<void> {
    const { logStore, close } = await openDurableStorage({ directory: this.directory });
    await logStore.open({ nodeId: 1, clusterName: 'test', newInstanceId: 'unused' });
    await edit(logStore);
    await close();
  }

  /** Replaces the entries from `fromIndex` to 30 by entries of another term. */
  async rewriteLog(fromIndex: number): Promise<void> {
    await this.editLog(async (log) => {
      await log.saveHardState(HARD_STATE);
      await log.truncate(fromIndex);
      await log.append(Array.from({ length: 31 - fromIndex }, (_, i) => blankEntry(logId(5, fromIndex + i), 0)));
    });
  }

  /** Flips a bit in the snapshot. A negative offset counts from the end of the file. */
  async corruptSnapshot(offset: number): Promise<void> {
    for (const name of await readdir(join(this.directory, 'snapshots'))) {
      const path = join(this.directory, 'snapshots', name);
      const bytes = await readFile(path);
      const at = offset < 0 ? bytes.byteLength + offset : offset;
      bytes.writeUInt8(bytes.readUInt8(at) ^ 1, at);
      await writeFile(path, bytes);
    }
  }

  async remove(name: string): Promise<void> {
    await rm(join(this.directory, name), { recursive: true, force: true });
  }

  /** Replaces the directory by a restored backup of it. */
  async restore(): Promise<void> {
    const { directory } = this;
    const file = this.#workspace.at('backup');
    const [node, peer] = [await this.start(), await this.start(2)];
    await backUpNode(node, { file });
    await Promise.all([node.raft.shutdown(), peer.raft.shutdown()]);
    await this.remove('.');
    await restoreBackup({ file, directory, nodeId: 1, address: addressOf(1), bumpIndex: 5000 });
  }

  /** Restores a backup, and interrupts the first start at one of its steps. */
  async interruptBump(step: 'snapshot' | 'purge'): Promise<void> {
    await this.restore();
    const stop = (): Promise<never> => Promise.reject(new Error('stop'));
    const { mock } =
      step === 'snapshot'
        ? this.#t.mock.method(FileSnapshotStore.prototype, 'create', stop)
        : this.#t.mock.method(FileLogStore.prototype, 'purge', stop);
    await assert.rejects(this.start(), /stop/);
    mock.restore();
  }
}

/** The type of the problem that prevents the start, or the index that the started node has applied. */
type Outcome = RecoveryProblem['type'] | number;

const CASES: readonly (readonly [
  name: string,
  prepare: (f: Fixture) => Promise<unknown>,
  memory: Outcome,
  disk: Outcome,
])[] = [
  ['intact', async () => undefined, 30, 30],
  ['no snapshots', (f) => f.remove('snapshots'), 'gap', 30],
  ['no state', (f) => f.remove('state'), 30, 30],
  ['no snapshots and no state', (f) => Promise.all([f.remove('snapshots'), f.remove('state')]), 'gap', 'gap'],
  ['a corrupt header in the newest snapshot', (f) => f.corruptSnapshot(25), 'gap', 30],
  ['a corrupt block in the newest snapshot', (f) => f.corruptSnapshot(-30), 'gap', 30],
  ['a log that ends before the snapshot', (f) => f.editLog((log) => log.truncate(15)), 20, 'stale-log'],
  ['a log that ends before the commit position', (f) => f.editLog((log) => log.truncate(25)), 20, 'stale-log'],
  ['a log that contradicts the snapshot', (f) => f.rewriteLog(15), 20, 'mismatch'],
  ['a log that contradicts the commit position', (f) => f.rewriteLog(25), 20, 'mismatch'],
  ['a log that is purged beyond the snapshots', (f) => f.editLog((log) => log.purge(logId(1, 25))), 'gap', 30],
  [
    'a log that is purged up to another entry than the snapshot',
    (f) => f.rewriteLog(15).then(() => f.editLog((log) => log.purge(logId(5, 20)))),
    'mismatch',
    'mismatch',
  ],
  [
    'a short log that is marked as having lost entries',
    (f) =>
      f.editLog(async (log) => {
        await log.truncate(25);
        await log.saveHardState({ ...HARD_STATE, lostUpTo: { term: 1, index: 30, isConfirmed: true } });
      }),
    20,
    30,
  ],
  [
    'an entry of an unsaved term',
    (f) => f.editLog((log) => log.append([blankEntry(logId(99, 31), 0)])),
    'term-ahead',
    'term-ahead',
  ],
  [
    'the last possible term',
    (f) => f.editLog((log) => log.saveHardState({ ...HARD_STATE, term: COUNTER_MAX })),
    'term-exhausted',
    'term-exhausted',
  ],
  ['a restored backup', (f) => f.restore(), 5000, 5000],
  ['a bump that was interrupted at the snapshot', (f) => f.interruptBump('snapshot'), 5000, 5000],
  ['a bump that was interrupted at the purge', (f) => f.interruptBump('purge'), 5000, 5000],
];

for (const isStateOnDisk of [false, true]) {
  describe(`verify predicts the start of a node with its state ${isStateOnDisk ? 'on disk' : 'in memory'}`, () => {
    for (const [name, prepare, memory, disk] of CASES) {
      test(name, async (t) => {
        const fixture = new Fixture(t, await Workspace.prepare(t), isStateOnDisk);
        await fixture.create();
        await prepare(fixture);
        const { nextStart, isIntact } = await verifyStorage({ directory: fixture.directory, openStateReader });
        assert.ok(nextStart !== null);
        const {
          problems: [problem],
          bumpTo,
          committed,
          discardLog,
          applied,
        } = nextStart;
        assert.equal(problem?.type ?? (bumpTo ?? committed).index, isStateOnDisk ? disk : memory);
        if (problem !== undefined) {
          assert.equal(isIntact, false);
          if (name.startsWith('a corrupt block')) {
            // The first start finds the block and quarantines the file.
            await assert.rejects(fixture.start(), /is corrupt at byte/);
          }
          await assert.rejects(fixture.start(), (error: Error) => error.message.startsWith(problem.message));
          return;
        }
        const { lastApplied, purged, lastLogIndex } = (await fixture.start()).metrics();
        if (bumpTo !== null) {
          assert.deepEqual(purged, bumpTo);
          return;
        }
        assert.deepEqual(lastApplied, committed);
        assert.equal(purged.index === applied.index && lastLogIndex === applied.index, discardLog);
      });
    }
  });
}

test('verify predicts nothing, and a start fails, if a snapshot belongs to another node', async (t) => {
  const workspace = await Workspace.prepare(t);
  const fixture = new Fixture(t, workspace, false);
  await fixture.create();
  const other = await workspace.single(1, { directory: workspace.at('other') });
  await compact(other.node);
  await workspace.stop(other);
  await cp(workspace.at('other/snapshots'), join(fixture.directory, 'snapshots'), { recursive: true });
  const { nextStart, isIntact } = await verifyStorage({ directory: fixture.directory });
  assert.deepEqual([nextStart, isIntact], [null, false]);
  await assert.rejects(fixture.start(), { code: 'IDENTITY' });
});
