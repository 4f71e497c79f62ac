/**
 * Records each kind of row, record, request and file that release 0.12.0 adds, as `version-8.tar.gz`. The application is that of
 * `version-8-app.ts`. The archive has:
 *
 * | path | contents |
 * |---|---|
 * | `HOLDER/killed`, `stopped`, `backup` | the data after `writeItems`. `expected.json` has the results |
 * | `memory/held-killed`, `held-stopped`, and the same in `tables` | the backup, restored with a hold, after `addLater` |
 * | `memory/first-backup`, `memory/until` | a backup from before all items, and its restore to the first of them, which has never run |
 * | `memory/copied` | a node that has found itself to be a copy |
 * | `interrupted` | see `interrupted-write.ts` |
 * | `sqlite/backup` | a backup with a seal |
 *
 * The log of `tables` begins with that of release 0.11.0, and spans both cluster versions. The host also has the group `held`.
 */
import assert from 'node:assert/strict';
import { renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { mock } from 'node:test';
import type { DeadLetter } from 'zlayer-consensus/app';
import { restoreBackup } from 'zlayer-consensus/offline';
import { GroupClient } from 'zlayer-groups';
import { saveCopyMark } from '../../packages/consensus/src/adapters/storage/data-directory.ts';
import { Executor } from '../../packages/consensus/src/app/executor.ts';
import { FreshReportGate } from '../../packages/consensus/src/cluster/fresh-report-gate.ts';
import { ClusterVersion } from '../../packages/consensus/src/engine/cluster-version.ts';
import { eventually } from '../../tools/chaos/support/failure.ts';
import { recordInterruptedWrite } from './interrupted-write.ts';
import { type Settings, singleNode, whileRunning } from './products.ts';
import { recordData } from './record-data.ts';
import { copyData, extract, formatOf } from './releases.ts';
import {
  type AppOptions,
  type appOf,
  BUDGET_BYTES,
  type Items,
  type NodeHolder,
  type NodeItems,
  startItems,
  startItemsHost,
} from './version-8-app.ts';

const PREVIOUS_RELEASE = join(import.meta.dirname, '0.11.0');
const DAY_MS = 86_400_000;
const SOURCES = ['killed', 'stopped', 'backup', 'expected.json'];

/** The content of `expected.json`. */
export interface Expected {
  readonly items: readonly string[];
  /** The index at which each idempotency key was stored. It is also the name of its item. */
  readonly keys: Readonly<Record<string, number>>;
  readonly letters: readonly DeadLetter[];
  readonly secret: string | null;
}

/** The name of the cluster in `memory/until`. */
export const UNTIL_CLUSTER = 'until';

function waitFor(check: () => unknown): Promise<unknown> {
  return eventually(check, 60_000, 10);
}

async function addKeyed({ commands }: Items, item: string): Promise<Expected['keys']> {
  return { [item]: (await commands.add(item, { idempotencyKey: item })).value };
}

/** The leader refuses the command `refused`, as if its release lacked it. */
async function leaveLetters({ commands, deadLetters }: Items): Promise<void> {
  const { validate } = Executor.prototype;
  const refusing = mock.method(Executor.prototype, 'validate', function (this: Executor, request: unknown) {
    const isRefused = Object(request).command === 'refused';
    validate.call(this, isRefused ? { ...Object(request), command: 'missing' } : request);
  });
  try {
    await commands.startFailing();
    await waitFor(async () => assert.equal((await deadLetters.list()).length, 5));
  } finally {
    refusing.mock.restore();
  }
  assert.ok(await deadLetters.retry('timer:failing'));
}

async function writeItems(items: Items): Promise<Expected['keys']> {
  const keys = await addKeyed(items, 'new');
  await items.commands.add('half \ud83d');
  await items.commands.addRandom('secret');
  await leaveLetters(items);
  return keys;
}

async function expectedOf({ queries, deadLetters }: Items): Promise<Pick<Expected, 'items' | 'letters'>> {
  return { items: await queries.list(), letters: await deadLetters.list() };
}

function writeExpected(folder: string, expected: Expected): void {
  writeFileSync(join(folder, 'expected.json'), JSON.stringify(expected));
}

async function whenChecksumSaved({ node }: NodeItems): Promise<void> {
  const { index } = node.metrics().lastApplied;
  await waitFor(async () => assert.equal((await node.raft.runtime.snapshotStore.loadChecksum())?.at.index, index));
}

async function recordHeld(holder: NodeHolder, folder: string, address: string): Promise<string[]> {
  const settings = singleNode(join(folder, 'held'), address);
  const { directory } = settings;
  await restoreBackup({ file: join(folder, 'backup'), directory, nodeId: 1, address, effects: 'hold' });
  await whileRunning(startItems(holder, settings), async ({ commands }) => {
    await commands.addLater();
    copyData(directory, join(folder, 'held-killed'));
  });
  copyData(directory, join(folder, 'held-stopped'));
  return ['held-killed', 'held-stopped'];
}

/** Restores the state in which only the item `first` exists. That needs a checksum which is not the node's latest. */
export function restoreFirstItem(folder: string, { keys }: Expected, directory: string, address: string) {
  const source = { file: join(folder, 'first-backup'), log: join(folder, 'stopped'), until: Number(keys['first']) + 1 };
  return restoreBackup({ ...source, directory, nodeId: 1, address, clusterName: UNTIL_CLUSTER });
}

async function recordMemory(folder: string, address: string, otherAddress: string): Promise<string[]> {
  const settings = singleNode(join(folder, 'running'), address);
  const expected = await whileRunning(startItems('memory', settings), async (items) => {
    await items.backUp();
    renameSync(join(folder, 'backup'), join(folder, 'first-backup'));
    const first = await addKeyed(items, 'first');
    await whenChecksumSaved(items);
    const keys = { ...first, ...(await writeItems(items)) };
    const { value: secret } = await items.commands.secret();
    await whenChecksumSaved(items);
    copyData(settings.directory, join(folder, 'killed'));
    await items.backUp();
    return { ...(await expectedOf(items)), keys, secret };
  });
  writeExpected(folder, expected);
  copyData(settings.directory, join(folder, 'stopped'));
  await restoreFirstItem(folder, expected, join(folder, 'earlier'), otherAddress);
  copyData(join(folder, 'earlier'), join(folder, 'until'));
  copyData(settings.directory, join(folder, 'copied'));
  await saveCopyMark(join(folder, 'copied'), true);
  return [...SOURCES, 'first-backup', 'until', 'copied', ...(await recordHeld('memory', folder, address))];
}

/** Keeps a sole node at cluster version 7, as a member with the previous release would. */
async function atVersion7<Value>(run: () => Promise<Value>): Promise<Value> {
  const mocks = [
    mock.method(ClusterVersion.prototype, 'certainFor', () => 7),
    mock.method(FreshReportGate.prototype, 'versionToActivate', () => null),
  ];
  try {
    return await run();
  } finally {
    for (const each of mocks) {
      each.mock.restore();
    }
  }
}

/** Stores a key that expires at once, and waits until the leader has removed it. */
async function letKeyExpire(items: NodeItems): Promise<void> {
  await addKeyed(items, 'brief');
  await waitFor(() => assert.ok(Number(items.node.metrics().app?.nextKeyExpiryMs) > Date.now() + DAY_MS));
}

/** Each run continues the log of a killed node with the state of the previous release, and so replays all earlier runs. */
async function recordTables(folder: string, address: string): Promise<string[]> {
  const previous = join(extract(PREVIOUS_RELEASE, 'lmdb.data', join(folder, 'previous')), 'stopped');
  const settings = singleNode(join(folder, 'running'), address);
  const killed = join(folder, 'killed');
  const kill = async (items: NodeItems): Promise<void> => {
    await whenChecksumSaved(items);
    rmSync(killed, { recursive: true });
    copyData(settings.directory, killed);
    rmSync(join(killed, 'state'), { recursive: true });
    copyData(join(previous, 'state'), join(killed, 'state'));
  };
  const run = <Value>(options: AppOptions, work: (items: NodeItems) => Promise<Value>): Promise<Value> => {
    rmSync(settings.directory, { recursive: true, force: true });
    copyData(killed, settings.directory);
    return whileRunning(startItems('tables', settings, { ...options, maxChangeBytes: BUDGET_BYTES }), work);
  };
  copyData(previous, killed);
  const oldKeys = await atVersion7(() =>
    run({ version: 1 }, async (items) => {
      await items.commands.addRandom('public');
      await items.commands.addLarge('large before');
      const keys = await addKeyed(items, 'old');
      await kill(items);
      return keys;
    }),
  );
  assert.equal(formatOf(killed), 7);
  const newKeys = await run({}, async (items) => {
    await assert.rejects(items.commands.addLarge('large after'), /exceed the limit/);
    const keys = await writeItems(items);
    await kill(items);
    return keys;
  });
  await run({ keyRetentionMs: 100 }, async (items) => {
    const { value: secret } = await items.commands.secret();
    await letKeyExpire(items);
    await kill(items);
    await items.backUp();
    writeExpected(folder, { ...(await expectedOf(items)), keys: { ...oldKeys, ...newKeys }, secret });
  });
  copyData(settings.directory, join(folder, 'stopped'));
  return [...SOURCES, ...(await recordHeld('tables', folder, address))];
}

async function restoreHeldGroup({ address, directory }: Settings): Promise<void> {
  await using client = new GroupClient<{ items: ReturnType<typeof appOf> }>({ endpoints: [address] });
  const group = { kind: 'items', key: 'first', toKey: 'held' };
  await client.restore({ directory: join(directory, '..', 'backup'), ...group, effects: 'hold' });
  await client.group('items', 'held').commands.addLater();
}

async function recordHost(folder: string, address: string): Promise<string[]> {
  const settings = singleNode(join(folder, 'running'), address);
  await whileRunning(startItemsHost(settings), async (items) => {
    const keys = await writeItems(items);
    const { value: secret } = await items.commands.secret();
    writeExpected(folder, { ...(await expectedOf(items)), keys, secret });
    copyData(settings.directory, join(folder, 'killed'));
    await items.backUp();
    await restoreHeldGroup(settings);
    await waitFor(async () => assert.equal((await items.status()).groups?.stuck.length, 2));
  });
  copyData(settings.directory, join(folder, 'stopped'));
  return SOURCES;
}

/** Fills `root`, and returns the names to archive. Nothing listens at `otherAddress`. */
export async function recordVersion8(root: string, address: string, otherAddress: string): Promise<string[]> {
  const recorders: Readonly<Record<string, (folder: string) => Promise<string[]>>> = {
    memory: (folder) => recordMemory(folder, address, otherAddress),
    tables: (folder) => recordTables(folder, address),
    host: (folder) => recordHost(folder, address),
    interrupted: (folder) => recordInterruptedWrite(folder, address),
    sqlite: (folder) => recordData('sqlite', folder, address).then(() => ['backup']),
  };
  const paths: string[] = [];
  for (const [name, record] of Object.entries(recorders)) {
    const names = await record(join(root, name));
    paths.push(...names.map((each) => `${name}/${each}`));
  }
  return paths;
}
