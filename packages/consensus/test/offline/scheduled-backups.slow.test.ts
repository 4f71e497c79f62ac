/** Scheduled backups and their retention. */

import assert from 'node:assert/strict';
import files, { mkdir, readdir, readFile, rename, utimes, writeFile } from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { basename, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import timers from 'node:timers';
import { until } from '../../../../test/support/until.ts';
import { FileSnapshotStore } from '../../src/adapters/storage/index.ts';
import { type BackupContent, inspectBackup } from '../../src/offline/backup.ts';
import { addToSeries, backupName, newestMs, selectExpired } from '../../src/offline/backup-series.ts';
import { type BackedUpNode, backUpNode } from '../../src/offline/node-backup.ts';
import { type StartBackupsOptions, startBackups } from '../../src/offline/scheduled-backups.ts';
import { addressOf, SILENT } from '../support/cluster.ts';
import { type KvNode, Workspace, write } from './durable-cluster.ts';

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
  const folder = workspace.at('backups');
  const backUpAs = async (name: string): Promise<readonly string[]> => {
    await write(node, 1);
    const { file, removed } = await addToSeries({ folder, keepCount: 2 }, (file) => backUpNode(node, { file }));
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
  const folder = workspace.at('backups');
  await mkdir(folder);
  const old = [30, 20].map((days) => backupName(Date.now() - days * DAY_MS));
  for (const name of old) {
    await writeFile(join(folder, name), 'old');
  }
  const sent = Promise.withResolvers<BackupContent>();
  const stop = startBackups(node, {
    folder,
    keepCount: 2,
    send: async (report) => sent.resolve(report),
  });
  const report = await sent.promise;
  stop();
  assert.equal(report.header.lastLogId.index, node.metrics().lastLogIndex);
  const names = (await readdir(folder)).filter((name) => name !== '.last-sent');
  assert.deepEqual(names.sort(), [old[1], basename(report.file)]);
  assert.deepEqual((await inspectBackup({ file: report.file })).header, report.header);
});

interface Observation extends Pick<BackedUpNode, 'ensureLinearizable'> {
  readonly onError: (message: string) => void;
}

/** Returns the node with another first step of a backup. `onError` gets the errors of the schedule, and none of the node. */
function observe(node: KvNode, { ensureLinearizable, onError }: Observation): BackedUpNode {
  const { raft, nodeId } = node;
  const logger = { ...SILENT, error: (_fields: object, message: string) => onError(message) };
  const runtime = override(raft.runtime, { env: override(raft.runtime.env, { logger }) });
  return { nodeId, raft: override(raft, { runtime }), health: () => node.health(), ensureLinearizable };
}

function override<T extends object>(original: T, members: Partial<T>): T {
  // The target is a copy, because a proxy cannot change what a frozen object has.
  return new Proxy(
    { ...original },
    {
      get(_target, name) {
        const value = Reflect.get(name in members ? members : original, name);
        return typeof value === 'function' ? value.bind(original) : value;
      },
    },
  );
}

/** Returns the first `count` delays of the scheduler, skipping each wait. No node may run, because of its timers. */
async function schedulerDelays(
  t: TestContext,
  node: BackedUpNode,
  { count, ...options }: StartBackupsOptions & { readonly count: number },
): Promise<readonly number[]> {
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
  const { node } = running;
  const { lastApplied } = node.metrics();
  await node.raft.trigger().snapshot();
  await workspace.stop(running);
  const snapshotStore = new FileSnapshotStore({ directory: join(workspace.directory(1), 'snapshots') });
  await snapshotStore.open();
  t.after(() => snapshotStore.close());
  let attempts = 0;
  const ensureLinearizable = async () => (++attempts <= 13 ? assert.fail('not yet') : lastApplied);
  const { raft } = observe(node, { ensureLinearizable, onError: () => undefined });
  const runtime = override(raft.runtime, { snapshotStore, assertRunning: () => undefined });
  const likeRunning: BackedUpNode = {
    nodeId: 1,
    raft: override(raft, { runtime, shutdownSignal: t.signal }),
    health: () => ({ ready: true, reasons: [] }),
    ensureLinearizable,
  };
  const folder = workspace.at('backups');
  const pauses = await schedulerDelays(t, likeRunning, { folder, count: 15 });
  const seconds = [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024, 2048, 3600, 3600, 3600];
  assert.deepEqual([pauses.map((ms) => ms / 1000), attempts, (await readdir(folder)).length], [seconds, 14, 1]);
});

/** Starts a node. `start` schedules its backups, and `errors` has the messages that the schedule logs as errors. */
async function scheduled(t: TestContext) {
  const workspace = await Workspace.prepare(t);
  const { node } = await workspace.single(1);
  const folder = workspace.at('backups');
  const errors: string[] = [];
  const confirm = t.mock.fn(() => node.ensureLinearizable());
  const logged = observe(node, { ensureLinearizable: confirm, onError: (message) => void errors.push(message) });
  const start = (options: Partial<StartBackupsOptions>) => startBackups(logged, { folder, ...options });
  const names = async () => (await readdir(folder).catch(() => [])).filter((name) => /^backup-\w+$/.test(name));
  return { folder, errors, confirm, start, names };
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
    const send = async ({ file }: BackupContent, signal: AbortSignal): Promise<void> => {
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
  const send = async (_report: BackupContent, signal: AbortSignal): Promise<void> => {
    await timers.promises.setTimeout(1200);
    aborted.push(signal.aborted);
  };
  start({ everyMs: 1000, send });
  await until(() => aborted.length === 3);
  assert.deepEqual(aborted, [true, false, false]);
});

test('sends a backup after a restart if it was not sent before, and only then', async (t) => {
  const { folder, start, names } = await scheduled(t);
  const reports: BackupContent[] = [];
  const record = async (report: BackupContent): Promise<void> => void reports.push(report);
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
  const { folder, errors, confirm, start } = await scheduled(t);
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
  assert.deepEqual([sent.includes(undeletable), confirm.mock.callCount()], [false, 1]);
});

test('reports a backup that hangs, and continues once it has ended', async (t) => {
  const { errors, confirm, start, names } = await scheduled(t);
  const hang = Promise.withResolvers<never>();
  confirm.mock.mockImplementationOnce(() => hang.promise);
  start({ everyMs: 1000 });
  await until(() => errors.some((message) => message.includes('has not finished within 1000 ms')));
  assert.equal(confirm.mock.callCount(), 1);
  hang.reject(new Error('the disk has failed'));
  await until(async () => (await names()).length > 0);
});

const failToWrite = (): Promise<never> => Promise.reject(new Error('no backup'));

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
  await assert.rejects(addToSeries({ folder }, failToWrite), /no backup/);
  assert.deepEqual((await readdir(folder)).sort(), [backupName(0), written, other]);
});

test('rejects an interval below one second', async (t) => {
  const { node } = await (await Workspace.prepare(t)).single(1);
  const options = { folder: 'backups', everyMs: 0 };
  assert.throws(() => startBackups(node, options), /everyMs must be an integer of at least 1000, not 0/);
});

test('rejects a keepCount of 0', async (t) => {
  const { node } = await (await Workspace.prepare(t)).single(1);
  const options = { folder: 'backups', keepCount: 0, keepMs: DAY_MS };
  const refusal = /keepCount must be a positive integer, not 0/;
  assert.throws(() => startBackups(node, options), refusal);
});

test('deletes no backup if the new one fails', async (t) => {
  const workspace = await Workspace.prepare(t);
  const folder = workspace.at('backups');
  await mkdir(folder);
  const old = backupName(0);
  await writeFile(join(folder, old), 'old');
  await assert.rejects(addToSeries({ folder, keepCount: 1 }, failToWrite), /no backup/);
  assert.deepEqual(await readdir(folder), [old]);
});

test('creates the backup folder', async (t) => {
  const workspace = await Workspace.prepare(t);
  const { node } = await workspace.single(1);
  const folder = workspace.at('not/there/yet');
  await addToSeries({ folder }, (file) => backUpNode(node, { file }));
  assert.equal((await readdir(folder)).length, 1);
});

/** Runs `startBackups` until it logs its first error, and checks that the folder is unchanged. Returns the message. */
async function failedBackup(workspace: Workspace, node: KvNode): Promise<string> {
  const [folder, old] = [workspace.at('backups'), backupName(0)];
  await mkdir(folder);
  await writeFile(join(folder, old), 'old');
  const { promise, resolve } = Promise.withResolvers<string>();
  const ensureLinearizable = () => node.ensureLinearizable({ timeoutMs: 2000 });
  const stop = startBackups(observe(node, { ensureLinearizable, onError: resolve }), { folder, keepCount: 1 });
  const message = await promise.finally(stop);
  assert.deepEqual(await readdir(folder), [old]);
  return message;
}

test('a partitioned node reports an error and deletes no backup', async (t) => {
  const workspace = await Workspace.prepare(t);
  const [, , { node }] = await workspace.three();
  workspace.hub.isolate(addressOf(3));
  assert.match(await failedBackup(workspace, node), /^backup of node 3 failed: /);
});

test('a removed node reports an error and deletes no backup', async (t) => {
  const workspace = await Workspace.prepare(t);
  const [leader, , { node }] = await workspace.three();
  await leader.node.removeMember(3);
  await node.wait().voterIds([1, 2]);
  assert.match(await failedBackup(workspace, node), /^backup of node 3 failed: /);
});

test('a node that is current but not ready reports an error and deletes no backup', async (t) => {
  const workspace = await Workspace.prepare(t);
  const { node } = await workspace.single(1);
  node.raft.runtime.health.state('STATE_DIVERGED', 'its state differs');
  assert.match(await failedBackup(workspace, node), /not ready: its state differs/);
});

test('rejects the option directory, and names the valid ones', async (t) => {
  const { node } = await (await Workspace.prepare(t)).single(1);
  const options = { directory: 'data', folder: 'backups' };
  assert.throws(() => startBackups(node, options), /has no option 'directory'; valid options are folder, /);
});
