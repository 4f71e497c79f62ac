/** Scheduled backups and their retention. */

import assert from 'node:assert/strict';
import files, { cp, mkdir, readdir, readFile, rename, utimes, writeFile } from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { basename, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import timers from 'node:timers';
import { until } from '../../../../test/support/until.ts';
import { inspectBackup } from '../../src/offline/backup.ts';
import {
  type BackupIntoReport,
  backupInto,
  backupName,
  newestMs,
  selectExpired,
} from '../../src/offline/backup-series.ts';
import { inspectStorage } from '../../src/offline/inspect.ts';
import { type BackedUpNode, type StartBackupsOptions, startBackups } from '../../src/offline/scheduled-backups.ts';
import { addressOf, SILENT } from '../support/cluster.ts';
import { compact, type KvNode, snapshotForBackup, Workspace, write } from './durable-cluster.ts';

const DAY_MS = 86_400_000;
const NOW_MS = Date.UTC(2026, 2, 1, 3, 30);

test('retains backups by count or by age, and ignores files with other names', () => {
  const names = [1, 2, 3, 10]
    .map((days) => backupName(NOW_MS - days * DAY_MS))
    .concat('backup-of-mine', 'the new addresses');
  assert.equal(names[0], 'backup-20260228T033000Z');
  assert.equal(newestMs(names, NOW_MS), NOW_MS - DAY_MS);
  assert.equal(newestMs(['notes'], NOW_MS), null);
  assert.deepEqual(selectExpired(names, {}, NOW_MS), []);
  assert.deepEqual(selectExpired(names, { keepCount: 2 }, NOW_MS), [names[3], names[2]]);
  assert.deepEqual(selectExpired(names, { keepCount: 1, keepMs: 3 * DAY_MS + 1 }, NOW_MS), [names[3]]);
});

test('ignores backups dated in the future, both for retention and for scheduling', () => {
  const names = [-1, 0, 400, 401].map((days) => backupName(NOW_MS + days * DAY_MS));
  assert.deepEqual(selectExpired(names, { keepCount: 1 }, NOW_MS), [names[0]]);
  assert.equal(newestMs(names, NOW_MS), NOW_MS);
});

/** Makes a backup every day with a retention of 30 days, and returns how many exist after each. */
function dailyCounts(jumpDays: readonly number[]): number[] {
  let names: string[] = [];
  return Array.from({ length: 100 }, (_, day) => {
    const nowMs = NOW_MS + (day + 365 * jumpDays.filter((jumpDay) => jumpDay <= day).length) * DAY_MS;
    names.push(backupName(nowMs));
    const expired = selectExpired(names, { keepCount: 1, keepMs: 30 * DAY_MS }, nowMs);
    names = names.filter((name) => !expired.includes(name));
    return names.length;
  });
}

test('up to three jumps of the date within the retention expire no backup early, and keep none for longer', () => {
  const expected = Array.from({ length: 100 }, (_, day) => Math.min(day + 1, 30));
  for (const jumpDays of [[], [1], [2], [40], [40, 41, 42], [10, 20, 30, 70, 80, 90]]) {
    assert.deepEqual(dailyCounts(jumpDays), expected, `jumps on days ${jumpDays}`);
  }
  assert.equal(dailyCounts([40, 41, 42, 43])[43], 1);
});

test('keeps a backup that a slow clock has named for as long as an earlier backup is kept', async (t) => {
  const workspace = await Workspace.prepare(t);
  const { node } = await workspace.single(1);
  const source = { directory: workspace.directory(1), minIndex: 0, clusterId: node.metrics().clusterId };
  const folder = workspace.at('backups');
  const backUpAs = async (name: string): Promise<readonly string[]> => {
    await write(node, 1);
    await node.raft.trigger().snapshot();
    const { file, removed } = await backupInto({ ...source, folder, keepCount: 2 });
    await rename(file, join(folder, name));
    return removed;
  };
  const daysAgo = (days: number): string => backupName(Date.now() - days * DAY_MS);
  const [first, misdated] = [daysAgo(3), backupName(0)];
  await backUpAs(first);
  await backUpAs(misdated);
  assert.deepEqual(await backUpAs(daysAgo(2)), []);
  assert.deepEqual(await backUpAs(daysAgo(1)), [misdated, first]);
});

test('backs up a running node with its newest writes, and deletes the oldest backup', async (t) => {
  const workspace = await Workspace.prepare(t);
  const { node } = await workspace.single(1);
  await write(node, 7);
  const [directory, folder] = [workspace.directory(1), workspace.at('backups')];
  await mkdir(folder);
  const old = [30, 20].map((days) => backupName(Date.now() - days * DAY_MS));
  for (const name of old) {
    await writeFile(join(folder, name), 'old');
  }
  const sent = Promise.withResolvers<BackupIntoReport>();
  const stop = startBackups(node, {
    directory,
    folder,
    keepCount: 2,
    send: async (report) => sent.resolve(report),
  });
  const report = await sent.promise;
  stop();
  assert.equal(report.header.lastLogId.index, node.metrics().lastLogIndex);
  assert.deepEqual(
    [report.removed, (await readdir(folder)).filter((name) => name !== '.last-sent').length],
    [[old[0]], 2],
  );
  assert.deepEqual((await inspectBackup({ file: report.file })).header, report.header);
});

/**
 * Returns the first `count` delays of the scheduler, skipping each wait. No node runs, so there are no other timers.
 */
async function schedulerDelays(
  t: TestContext,
  { count, snapshot, ...options }: StartBackupsOptions & { readonly count: number; snapshot(): Promise<null> },
): Promise<readonly number[]> {
  const identity = { local: (await inspectStorage({ directory: options.directory })).identity };
  const pauses: number[] = [];
  const done = Promise.withResolvers<void>();
  const unref = t.mock.fn();
  const { mock } = t.mock.method(timers, 'setTimeout', (end: () => void, ms: number) => {
    const isLimitOfBackup = ms === DAY_MS;
    if (isLimitOfBackup) {
      return { unref };
    }
    queueMicrotask(pauses.push(ms) < count ? end : done.resolve);
    return undefined;
  });
  syncBuiltinESMExports();
  const ignore = (): void => undefined;
  const env = { nodeId: 1, logger: { debug: ignore, info: ignore, warn: ignore, error: ignore } };
  const node: BackedUpNode = {
    read: async () => null,
    health: () => ({ ready: true, reasons: [] }),
    metrics: () => ({ lastApplied: { index: 1 } }),
    raft: { shutdownSignal: new AbortController().signal, runtime: { env, identity }, trigger: () => ({ snapshot }) },
  };
  const stop = startBackups(node, options);
  await done.promise;
  stop();
  mock.restore();
  assert.ok(unref.mock.callCount() > 0, 'the time limit of a backup keeps the process alive');
  syncBuiltinESMExports();
  return pauses;
}

test('retries a failed backup with exponential backoff, from one second up to an hour', async (t) => {
  const workspace = await Workspace.prepare(t);
  const running = await workspace.single(1);
  await compact(running.node);
  await workspace.stop(running);
  const [directory, folder] = [workspace.directory(1), workspace.at('backups')];
  let attempts = 0;
  const snapshot = async (): Promise<null> => (++attempts <= 13 ? assert.fail('not yet') : null);
  const pauses = await schedulerDelays(t, { directory, folder, snapshot, count: 15 });
  const seconds = [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 2048, 3600, 3600, 3600];
  assert.deepEqual([pauses.map((ms) => ms / 1000), attempts, (await readdir(folder)).length], [seconds, 14, 1]);
});

/** Starts a node. `start` schedules its backups, and `errors` has the messages that the schedule logs as errors. */
async function scheduled(t: TestContext) {
  const workspace = await Workspace.prepare(t);
  const { node } = await workspace.single(1);
  const [directory, folder] = [workspace.directory(1), workspace.at('backups')];
  const errors: string[] = [];
  const logger = { ...SILENT, error: (_fields: object, message: string) => void errors.push(message) };
  const snapshot = t.mock.fn(() => node.raft.trigger().snapshot());
  const { shutdownSignal, runtime } = node.raft;
  const logged: BackedUpNode = {
    read: (query) => node.read(query),
    health: () => node.health(),
    metrics: () => node.metrics(),
    raft: {
      shutdownSignal,
      runtime: { env: { nodeId: 1, logger }, identity: runtime.identity },
      trigger: () => ({ snapshot }),
    },
  };
  const start = (options: Partial<StartBackupsOptions>) => startBackups(logged, { directory, folder, ...options });
  const names = async () => (await readdir(folder).catch(() => [])).filter((name) => /^backup-\w+$/.test(name));
  return { folder, errors, snapshot, start, names };
}

test('retries a failed send with the same backup, so that new ones do not displace old ones', async (t) => {
  const { errors, start, names } = await scheduled(t);
  const files: string[] = [];
  const timesMs: number[] = [];
  start({
    async send({ file }) {
      timesMs.push(performance.now());
      assert.ok(files.push(basename(file)) > 1, 'refused');
    },
  });
  await until(() => files.length === 2);
  const [firstMs = 0, secondMs = 0] = timesMs;
  assert.ok(secondMs - firstMs > 500, 'the retry must wait for about a second');
  assert.deepEqual([[...new Set(files)], errors.length], [await names(), 1]);
  assert.match(String(errors[0]), /was not sent: refused/);
});

for (const fault of ['never settles', 'always fails'] as const) {
  test(`keeps the schedule while send ${fault}, and sends the newest backup afterwards`, async (t) => {
    const { errors, start, names } = await scheduled(t);
    const calls: { readonly name: string; readonly signal: AbortSignal }[] = [];
    const sent: string[] = [];
    let isFaulty = true;
    const send = async ({ file }: BackupIntoReport, signal: AbortSignal): Promise<void> => {
      calls.push({ name: basename(file), signal });
      if (isFaulty) {
        await (fault === 'never settles' ? new Promise(() => undefined) : Promise.reject(new Error('refused')));
      }
      sent.push(basename(file));
    };
    start({ everyMs: 1000, send });
    await until(async () => (await names()).length >= 5);
    if (fault === 'never settles') {
      // The limits of 1, 2 and 4 s allow fewer calls than there are backups.
      assert.ok(calls.length < 5);
      assert.equal(calls[0]?.signal.reason.code, 'TIMEOUT');
    }
    assert.ok(errors.some((message) => /was not sent: (refused|sending .* did not finish)/.test(message)));
    const newest = (await names()).at(-1) ?? assert.fail();
    isFaulty = false;
    await until(() => sent.some((name) => name >= newest));
  });
}

test('does not abort a send that is as slow as the last successful one', async (t) => {
  const { start } = await scheduled(t);
  const aborted: boolean[] = [];
  const send = async (_report: BackupIntoReport, signal: AbortSignal): Promise<void> => {
    await timers.promises.setTimeout(1200);
    aborted.push(signal.aborted);
  };
  start({ everyMs: 1000, send });
  await until(() => aborted.length === 3);
  assert.deepEqual(aborted, [true, false, false]);
});

test('sends a backup after a restart if it was not sent before, and only then', async (t) => {
  const { folder, start, names } = await scheduled(t);
  const reports: BackupIntoReport[] = [];
  const record = async (report: BackupIntoReport): Promise<void> => void reports.push(report);
  const stopFirst = start({ send: (report) => record(report).then(() => new Promise(() => undefined)) });
  await until(() => reports.length === 1);
  stopFirst();
  const stopSecond = start({ send: record });
  const [name] = await names();
  await until(async () => (await readFile(join(folder, '.last-sent'), 'utf8').catch(() => '')) === name);
  stopSecond();
  assert.deepEqual(reports[1], reports[0]);
  start({ everyMs: 3000, send: record });
  await until(() => reports.length === 3);
  assert.notEqual(reports[2]?.file, reports[0]?.file);
});

test('sends a backup although an older one cannot be deleted, and writes no further one early', async (t) => {
  const { folder, errors, snapshot, start } = await scheduled(t);
  const undeletable = backupName(Date.now() - 30 * DAY_MS);
  await mkdir(folder);
  await writeFile(join(folder, undeletable), 'old');
  const { rm } = files;
  const { mock } = t.mock.method(files, 'rm', (...given: Parameters<typeof rm>) =>
    String(given[0]).endsWith(undeletable) ? Promise.reject(new Error('refused')) : rm(...given),
  );
  syncBuiltinESMExports();
  t.after(() => {
    mock.restore();
    syncBuiltinESMExports();
  });
  const sent: string[] = [];
  start({ keepCount: 1, send: async ({ file }) => void sent.push(basename(file)) });
  await until(() => sent.length === 1);
  assert.ok(errors.some((message) => message.includes(undeletable) && !message.includes('not sent')));
  assert.deepEqual([sent.includes(undeletable), snapshot.mock.callCount()], [false, 1]);
});

test('reports a backup that hangs, and continues once it has ended', async (t) => {
  const { errors, snapshot, start, names } = await scheduled(t);
  const hang = Promise.withResolvers<never>();
  snapshot.mock.mockImplementationOnce(() => hang.promise);
  start({ everyMs: 1000 });
  await until(() => errors.some((message) => message.includes('has not finished within 1000 ms')));
  assert.equal(snapshot.mock.callCount(), 1);
  hang.reject(new Error('the disk has failed'));
  await until(async () => (await names()).length > 0);
});

test('removes abandoned partial files even if the backup fails, but keeps recent ones', async (t) => {
  const workspace = await Workspace.prepare(t);
  const folder = workspace.at('backups');
  await mkdir(folder);
  const [dead, written, other] = [backupName(0), backupName(1000), 'mine'].map((name) => `${name}.1f-2e.partial`);
  for (const name of [dead, written, other, backupName(0)]) {
    await writeFile(join(folder, `${name}`), '');
    if (name !== written) {
      await utimes(join(folder, `${name}`), 0, 0);
    }
  }
  await assert.rejects(
    backupInto({ directory: workspace.at('nothing'), folder, minIndex: 1, clusterId: 'a' }),
    /does not exist/,
  );
  assert.deepEqual((await readdir(folder)).sort(), [backupName(0), written, other]);
});

test('rejects an interval below one second', async (t) => {
  const { node } = await (await Workspace.prepare(t)).single(1);
  const options = { directory: 'data', folder: 'backups', everyMs: 0 };
  assert.throws(() => startBackups(node, options), /everyMs must be an integer of at least 1000, not 0/);
});

test('rejects a keepCount of 0', async (t) => {
  const { node } = await (await Workspace.prepare(t)).single(1);
  const options = { directory: 'data', folder: 'backups', keepCount: 0, keepMs: DAY_MS };
  const refusal = /keepCount must be a positive integer, not 0/;
  assert.throws(() => startBackups(node, options), refusal);
  await assert.rejects(backupInto({ ...options, minIndex: 1, clusterId: 'a' }), refusal);
});

test('deletes no backup if the new one fails', async (t) => {
  const workspace = await Workspace.prepare(t);
  const folder = workspace.at('backups');
  await mkdir(folder);
  const old = backupName(0);
  await writeFile(join(folder, old), 'old');
  await assert.rejects(
    backupInto({ directory: workspace.at('nothing'), folder, keepCount: 1, minIndex: 1, clusterId: 'a' }),
    /does not exist/,
  );
  assert.deepEqual(await readdir(folder), [old]);
});

test('creates the backup folder', async (t) => {
  const workspace = await Workspace.prepare(t);
  const current = await snapshotForBackup((await workspace.single(1)).node);
  const folder = workspace.at('not/there/yet');
  await backupInto({ directory: workspace.directory(1), folder, ...current });
  assert.equal((await readdir(folder)).length, 1);
});

/** Runs `startBackups` until it logs its first error, and checks that the folder is unchanged. Returns the message. */
async function failedBackup(workspace: Workspace, node: KvNode, directory: string): Promise<string> {
  const [folder, old] = [workspace.at('backups'), backupName(0)];
  await mkdir(folder);
  await writeFile(join(folder, old), 'old');
  const { promise, resolve } = Promise.withResolvers<string>();
  const logger = { ...SILENT, error: (_fields: object, message: string) => resolve(message) };
  const { raft, nodeId } = node;
  const observed: BackedUpNode = {
    read: (query) => node.read(query, { timeoutMs: 2000 }),
    health: () => node.health(),
    metrics: () => node.metrics(),
    raft: {
      shutdownSignal: raft.shutdownSignal,
      runtime: { env: { nodeId, logger }, identity: raft.runtime.identity },
      trigger: () => raft.trigger(),
    },
  };
  const stop = startBackups(observed, { directory, folder, keepCount: 1 });
  const message = await promise.finally(stop);
  assert.deepEqual(await readdir(folder), [old]);
  return message;
}

test('a partitioned node reports an error and deletes no backup', async (t) => {
  const workspace = await Workspace.prepare(t);
  const [, , { node }] = await workspace.three();
  workspace.hub.isolate(addressOf(3));
  assert.match(await failedBackup(workspace, node, workspace.directory(3)), /^backup of node 3 failed: /);
});

test('a removed node reports an error and deletes no backup', async (t) => {
  const workspace = await Workspace.prepare(t);
  const [leader, , { node }] = await workspace.three();
  await leader.node.removeMember(3);
  await node.wait().voterIds([1, 2]);
  assert.match(await failedBackup(workspace, node, workspace.directory(3)), /^backup of node 3 failed: /);
});

test('a node that is current but not ready reports an error and deletes no backup', async (t) => {
  const workspace = await Workspace.prepare(t);
  const { node } = await workspace.single(1);
  node.raft.runtime.health.state('STATE_DIVERGED', 'its state differs');
  assert.match(await failedBackup(workspace, node, workspace.directory(1)), /not ready: its state differs/);
});

test('a backup of an outdated copy of the directory is rejected', async (t) => {
  const workspace = await Workspace.prepare(t);
  const { node } = await workspace.single(1);
  await node.raft.trigger().snapshot();
  const filter = (path: string): boolean => !basename(path).startsWith('lock');
  await cp(workspace.directory(1), workspace.at('copy'), { recursive: true, filter });
  await write(node, 5);
  assert.match(await failedBackup(workspace, node, workspace.at('copy')), /but the cluster has committed index \d+/);
});

test('a backup of a directory of another cluster is rejected', async (t) => {
  const workspace = await Workspace.prepare(t);
  await workspace.stop(await workspace.single(9, { directory: workspace.at('other') }));
  const { node } = await workspace.single(1);
  assert.match(await failedBackup(workspace, node, workspace.at('other')), /belongs to cluster/);
});
