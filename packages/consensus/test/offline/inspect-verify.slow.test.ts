import assert from 'node:assert/strict';
import { readdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { REAL_TIME_CONFIG } from '../../../../test/support/real-time.ts';
import { until } from '../../../../test/support/until.ts';
import { openDurableStorage } from '../../src/adapters/storage/data-directory.ts';
import { segmentName } from '../../src/adapters/storage/wal/log-format.ts';
import { StorageError } from '../../src/base/errors.ts';
import { blankEntry } from '../../src/core/entry.ts';
import { logId } from '../../src/core/ids.ts';
import { inspectStorage, type VerifyReport, verifyStorage } from '../../src/offline/inspect.ts';
import { recoverQuorum } from '../../src/offline/recover-quorum.ts';
import { framesOf } from '../adapters/storage/wal/segment-file.ts';
import { addressOf } from '../support/cluster.ts';
import { compact, contentOf, receiveSnapshot, Workspace, write } from './durable-cluster.ts';

describe('inspectStorage', () => {
  test('describes a running node, reports it as in use, and changes nothing', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = workspace.directory(1);
    const running = await workspace.single(30);
    await compact(running.node);
    await write(running.node, 20);
    const { clusterId, instanceId, lastLogIndex, currentTerm } = running.node.metrics();
    // An idle node saves its commit position and its checksum, and then writes nothing more.
    await until(async () => (await inspectStorage({ directory })).log.savedCommitted.index >= lastLogIndex);
    await until(async () => (await running.node.raft.runtime.snapshotStore.loadChecksum())?.at.index === lastLogIndex);
    const before = await contentOf(directory);
    const report = await inspectStorage({ directory });
    assert.deepEqual(await contentOf(directory), before);
    assert.equal(report.isInUse, true);
    assert.deepEqual(report.identity, { nodeId: 1, instanceId, clusterId, clusterName: 'test' });
    assert.deepEqual(report.hardState, {
      term: currentTerm,
      votedFor: 1,
      promiseMs: REAL_TIME_CONFIG.electionTimeoutMinMs,
      lostUpTo: null,
    });
    assert.deepEqual([report.log.firstIndex, report.log.lastLogId], [33, logId(currentTerm, lastLogIndex)]);
    // The whole log of the only voter is committed, regardless of the saved position.
    assert.deepEqual(report.log.committed, report.log.lastLogId);
    assert.deepEqual(
      report.snapshots.map(({ snapshot }) => snapshot.meta.lastLogId.index),
      [32],
    );
    assert.deepEqual(report.membership.effective.membership.configs, [[1]]);
    assert.deepEqual(
      report.entries.map((entry) => entry.logId.index),
      Array.from({ length: 10 }, (_, i) => lastLogIndex - 9 + i),
    );
    assert.deepEqual(report.issues, []);
    await workspace.stop(running);
    assert.equal((await inspectStorage({ directory })).isInUse, false);
  });

  test('returns the entries of a range', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = workspace.directory(1);
    await workspace.stop(await workspace.single(30));
    const indexesOf = async (range: object): Promise<readonly number[]> =>
      (await inspectStorage({ directory, ...range })).entries.map((entry) => entry.logId.index);
    assert.deepEqual(await indexesOf({ fromIndex: 3, limit: 3 }), [3, 4, 5]);
    assert.deepEqual(await indexesOf({ toIndex: 6, limit: 3 }), [3, 4, 5]);
    assert.deepEqual(await indexesOf({ fromIndex: 3, toIndex: 5 }), [3, 4]);
    assert.deepEqual(await indexesOf({ fromIndex: 31 }), [31, 32]);
    assert.deepEqual(await indexesOf({ fromIndex: 33 }), []);
    assert.deepEqual(await indexesOf({ limit: 0 }), []);
  });

  test('distinguishes the committed membership from the effective one', async (t) => {
    const workspace = await Workspace.prepare(t);
    const [first, ...others] = await workspace.three();
    await write(first.node, 40);
    for (const running of others) {
      await workspace.stop(running);
    }
    const { lastLogIndex } = first.node.metrics();
    const change = first.node.addVoter(1, addressOf(1)).catch(() => null);
    const removal = first.node.removeMember(3, { timeoutMs: 500, force: true }).catch(() => null);
    await Promise.all([change, removal]);
    await workspace.stop(first);
    const { membership, log } = await inspectStorage({ directory: workspace.directory(1) });
    assert.deepEqual(membership.committed.membership.configs, [[1, 2, 3]]);
    assert.ok(log.committed.index <= lastLogIndex);
    assert.ok(membership.effective.logId.index > lastLogIndex);
    assert.equal(membership.effective.membership.configs.length, 2);
  });

  test('rejects a path that is not a data directory, with a remedy', async (t) => {
    const workspace = await Workspace.prepare(t);
    await workspace.stop(await workspace.single(1));
    const rejects = (directory: string, message: RegExp) =>
      assert.rejects(
        inspectStorage({ directory }),
        (error) => error instanceof StorageError && message.test(error.message),
      );
    await rejects(workspace.at('nowhere'), /does not exist/);
    await rejects(workspace.path, /does not contain a log/);
    await rejects(join(workspace.directory(1), 'log'), /pass the data directory that contains it/);
  });
});

/** Creates a stopped node with a snapshot at 12 and entries 13 to 32, each in a batch of its own. */
async function prepareStopped(workspace: Workspace): Promise<string> {
  const running = await workspace.single(10);
  await compact(running.node);
  await write(running.node, 20);
  await workspace.stop(running);
  return workspace.directory(1);
}

/** A stopped node with 30 entries of 100 kB, so that its log has several segments. Resolves with its directory. */
async function prepareLong(workspace: Workspace): Promise<string> {
  const running = await workspace.start(1);
  await running.node.bootstrap();
  await write(running.node, 30, 'x'.repeat(100_000));
  await workspace.stop(running);
  return workspace.directory(1);
}

/** Flips a bit of an entry in the first segment, `offset` bytes after the start of its record. */
async function changeEntry(directory: string, index: number, offset: number): Promise<void> {
  const path = join(directory, 'log', segmentName(1));
  const bytes = await readFile(path);
  const frame = framesOf(bytes).find((each) => each.type === 'entry' && each.index === index);
  assert.ok(frame !== undefined);
  bytes[frame.start + offset] = (bytes[frame.start + offset] ?? 0) ^ 1;
  await writeFile(path, bytes);
}

function corruptionIn({ issues }: VerifyReport): readonly (readonly [number | null, string])[] {
  return issues.filter(({ severity }) => severity === 'corruption').map(({ index, problem }) => [index, problem]);
}

describe('verifyStorage', () => {
  test('reports no corruption in an intact directory while a node writes to it', async (t) => {
    const workspace = await Workspace.prepare(t);
    const config = { snapshotLogsSinceLast: 40, maxInSnapshotLogToKeep: 5 };
    const { node } = await workspace.single(10, { config });
    const writing = write(node, 300);
    let runs = 0;
    const isOver = writing.then(() => true);
    while (!(await Promise.race([isOver, Promise.resolve(false)]))) {
      const report = await verifyStorage({ directory: workspace.directory(1) });
      assert.deepEqual([corruptionIn(report), report.isInUse], [[], true]);
      runs += 1;
    }
    assert.ok(runs > 1);
  });

  test('reports a flipped bit in an entry, and continues after it', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = await prepareLong(workspace);
    await changeEntry(directory, 5, 1000);
    const report = await verifyStorage({ directory });
    const [[index, problem] = [], ...others] = corruptionIn(report);
    assert.deepEqual([index, others, report.isIntact, report.entryCount], [5, [], false, 31]);
    assert.match(problem ?? '', /checksum/);
    assert.equal(report.issues[0]?.file, join(directory, 'log'));
    const inspected = await inspectStorage({ directory, fromIndex: 4, limit: 3 });
    assert.deepEqual(
      inspected.entries.map((entry) => entry.logId.index),
      [4, 6],
    );
    assert.ok(inspected.issues.length > 0);
    await assert.rejects(recoverQuorum({ directory, nodeId: 1 }));
  });

  test("reports the range of lost entries if a record's length is corrupt", async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = await prepareLong(workspace);
    await changeEntry(directory, 5, 11);
    const [[index, problem] = []] = corruptionIn(await verifyStorage({ directory }));
    const { entries } = await inspectStorage({ directory, fromIndex: 5, limit: 30 });
    const last = (entries[0] ?? assert.fail('no later entry is readable')).logId.index - 1;
    assert.match(`${index}: ${problem}`, /^5: 0000000001[.]log, byte \d+: /);
    assert.ok(problem?.endsWith(last === 5 ? '; lost: entry 5' : `; lost: entries 5 to ${last}`), problem);
  });

  test("reports an entry whose term is higher than the hard state's", async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = await prepareStopped(workspace);
    const { logStore, close } = await openDurableStorage({ directory });
    await logStore.open({ nodeId: 1, clusterName: 'test', newInstanceId: 'unused' });
    await logStore.append([blankEntry(logId(9, 33), 0)]);
    await close();
    assert.deepEqual(corruptionIn(await verifyStorage({ directory })), [
      [33, 'the last entry has term 9, but the hard state has term 1'],
    ]);
  });

  test('reports a corrupt snapshot, and the gap that it leaves', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = await prepareStopped(workspace);
    const [name = ''] = await readdir(join(directory, 'snapshots'));
    const path = join(directory, 'snapshots', name);
    const bytes = await readFile(path);
    const at = bytes.byteLength - 30;
    bytes[at] = (bytes[at] ?? 0) ^ 1;
    await writeFile(path, bytes);
    const report = await verifyStorage({ directory });
    const [[, snapshot = ''] = [], [index, hole = ''] = []] = report.issues.map((f) => [f.index, f.problem] as const);
    assert.deepEqual([corruptionIn(report).length, index, report.snapshotCount], [2, 1, 0]);
    const text = `${snapshot} ${hole}`;
    assert.match(text, /entries 1 to 12 were purged from the log, but no intact snapshot/);
    assert.match(text, /block checksum/);
  });

  test('reports a gap if the snapshots are missing', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = await prepareStopped(workspace);
    await workspace.removeSnapshots(directory);
    const report = await verifyStorage({ directory });
    const problem = 'no intact snapshot or state covers them (if the state is stored elsewhere, link it as state/)';
    assert.deepEqual(corruptionIn(report), [[1, `entries 1 to 12 were purged from the log, but ${problem}`]]);
  });

  test('reports a last segment that is corrupt, truncated or overwritten', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = await prepareStopped(workspace);
    const path = join(directory, 'log', segmentName(1));
    const bytes = await readFile(path);
    const [, frame] = framesOf(bytes).filter(({ type }) => type === 'entry');
    const flipped = Buffer.from(bytes);
    flipped[frame?.start ?? 0] = 0xff ^ (bytes[frame?.start ?? 0] ?? 0);
    for (const corrupt of [flipped, bytes.subarray(0, 50), Buffer.alloc(bytes.byteLength, 7)]) {
      await writeFile(path, corrupt);
      const report = await verifyStorage({ directory });
      assert.deepEqual([report.isIntact, report.issues.length], [false, 1]);
    }
  });

  test('reports unfinished snapshots, set-aside snapshots and torn writes as notes', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = await prepareStopped(workspace);
    const snapshots = join(directory, 'snapshots');
    await writeFile(join(snapshots, '0000000000000008.unfinished'), 'x');
    await writeFile(join(snapshots, '0000000000000007.snapshot.damaged'), 'x');
    const path = join(directory, 'log', segmentName(1));
    const bytes = await readFile(path);
    bytes[framesOf(bytes).at(-1)?.end ?? 0] = 1;
    await writeFile(path, bytes);
    const report = await verifyStorage({ directory });
    assert.equal(report.isIntact, true);
    assert.deepEqual(
      report.issues.map(({ severity }) => severity),
      Array(4).fill('note'),
    );
  });

  test('reports progress, and rejects when it is aborted', async (t) => {
    const workspace = await Workspace.prepare(t);
    const directory = await prepareStopped(workspace);
    const steps: string[] = [];
    await verifyStorage({
      directory,
      onProgress: ({ step, done, total }) => void steps.push(`${step} ${done === total}`),
    });
    assert.deepEqual(steps, ['log true', 'snapshot true']);
    const reason = new Error('enough');
    await assert.rejects(verifyStorage({ directory, signal: AbortSignal.abort(reason) }), reason);
  });
});

describe('recoverQuorum of a node that was killed while it installed a snapshot', () => {
  test('continues from the snapshot, as a start would', async (t) => {
    const workspace = await Workspace.prepare(t);
    const [first, second, third] = await workspace.three();
    await workspace.stop(third);
    await write(first.node, 20);
    await compact(first.node);
    for (const running of [first, second]) {
      await workspace.stop(running);
    }
    const directory = workspace.directory(3);
    await receiveSnapshot({ from: workspace.directory(1), to: directory });
    const [{ severity, problem } = {}] = (await verifyStorage({ directory })).issues;
    assert.match(`${severity}: ${problem}`, /^note: .*the next start discards it/);
    const { plan } = await recoverQuorum({ directory, nodeId: 3 });
    assert.equal(plan.isLogDiscarded, true);
    assert.deepEqual((await verifyStorage({ directory })).issues, []);
    const survivor = await workspace.start(3);
    await survivor.node.wait().state('leader');
    assert.equal(survivor.state().get('k'), 20);
    await survivor.node.propose({ key: 'after', value: 1 });
  });
});
