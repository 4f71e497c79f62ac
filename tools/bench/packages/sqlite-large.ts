/** The life of a large database on real processes: an import, a migration, a crash, a new node and a restore. */
import assert from 'node:assert/strict';
import { fork } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { setTimeout as sleep } from 'node:timers/promises';
import { type DatabaseOptions, listBackups } from 'zlayer-sqlite';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { RpcClient } from '../../shared/rpc.ts';
import { makeScratch } from '../support/disk.ts';
import { type Figure, plainFigure } from '../support/figure.ts';
import { type Scenario, timeMs } from '../support/scenario.ts';
import type { LargeMethods } from './sqlite-large-process.ts';

const MB = 1_000_000;
const WAIT_TIMEOUT_MS = 3_600_000;
const POLL_INTERVAL_MS = 100;
/** Four rows fill a page. */
const ROWS_PER_MB = MB / 1024;
/** The share of the largest table. */
const EVENT_SHARE = 0.8;

/** https://sqlite.org/lang_altertable.html#otheralter */
const REBUILD = `CREATE TABLE new_event (id INTEGER PRIMARY KEY, body TEXT NOT NULL, rebuilt INTEGER NOT NULL);
  INSERT INTO new_event SELECT id, body, 1 FROM event;
  DROP TABLE event;
  ALTER TABLE new_event RENAME TO event`;

function createSource(path: string, megabytes: number): void {
  const database = new DatabaseSync(path);
  for (const [table, share] of Object.entries({ event: EVENT_SHARE, account: 1 - EVENT_SHARE })) {
    database.exec(`CREATE TABLE ${table} (id INTEGER PRIMARY KEY, body TEXT);
      WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${megabytes * share * ROWS_PER_MB})
      INSERT INTO ${table} SELECT i, hex(randomblob(490)) FROM n`);
  }
  database.close();
}

function sizeOf(path: string): number {
  return statSync(path, { throwIfNoEntry: false })?.size ?? 0;
}

class Process {
  readonly name: string;
  readonly directory: string;
  #rpc: RpcClient<LargeMethods>;

  constructor(name: string, directory: string) {
    this.name = name;
    this.directory = directory;
    this.#rpc = new RpcClient(fork(new URL('sqlite-large-process.ts', import.meta.url)));
  }

  call<Name extends keyof LargeMethods>(method: Name, params: LargeMethods[Name]['params']) {
    return this.#rpc.call(method, params);
  }

  /** The size of its directory, and of the unlinked files that it has open. */
  get diskBytes(): number {
    const list = (directory: string, recursive: boolean): string[] =>
      existsSync(directory) ? readdirSync(directory, { recursive }).map((name) => join(directory, `${name}`)) : [];
    const open = list(`/proc/${this.#rpc.child.pid}/fd`, false).map((path) =>
      statSync(path, { throwIfNoEntry: false }),
    );
    const sizes = [
      ...list(this.directory, true).map(sizeOf),
      ...open.map((file) => (file?.nlink === 0 ? file.size : 0)),
    ];
    return sizes.reduce((sum, size) => sum + size, 0);
  }

  kill(): Promise<void> {
    return this.#rpc.kill();
  }

  async restart(): Promise<void> {
    await this.kill();
    this.#rpc = new RpcClient(fork(new URL('sqlite-large-process.ts', import.meta.url)));
  }
}

/** Reports the duration of `run`, and what each process has used meanwhile. */
async function measurePhase(phase: string, processes: readonly Process[], run: () => Promise<unknown>) {
  await Promise.all(processes.map((each) => each.call('usage', null)));
  const diskPeaks = new Map<Process, number>();
  const measureDisks = (): void => {
    for (const each of processes) {
      diskPeaks.set(each, Math.max(diskPeaks.get(each) ?? 0, each.diskBytes));
    }
  };
  const timer = setInterval(measureDisks, POLL_INTERVAL_MS);
  const figures = [plainFigure(phase, 's', [(await timeMs(run).finally(() => clearInterval(timer))) / 1000])];
  measureDisks();
  for (const each of processes) {
    const { peakBytes, grownBytes, turnMs, turnCpuMs } = await each.call('usage', null);
    const name = `  ${phase}, ${each.name}`;
    figures.push(
      plainFigure(`${name}: peak memory`, 'MB', [peakBytes / MB]),
      plainFigure(`${name}: memory growth`, 'MB', [grownBytes / MB]),
      plainFigure(`${name}: peak disk`, 'MB', [(diskPeaks.get(each) ?? 0) / MB]),
      plainFigure(`${name}: longest turn`, 'ms', [turnMs]),
      plainFigure(`${name}: longest turn, CPU`, 'ms', [turnCpuMs]),
    );
  }
  return figures;
}

async function until(condition: () => boolean | Promise<boolean>): Promise<void> {
  const deadlineMs = performance.now() + WAIT_TIMEOUT_MS;
  while (!(await condition())) {
    assert.ok(performance.now() < deadlineMs, `timed out waiting for ${condition}`);
    await sleep(POLL_INTERVAL_MS);
  }
}

async function* measureIn(root: string, megabytes: number, cleanup: AsyncDisposableStack): AsyncIterable<Figure> {
  const [source, store, addresses] = [join(root, 'source.db'), join(root, 'backup'), await freeAddresses(4)];
  const start = (name: string): Process => cleanup.adopt(new Process(name, join(root, name)), (each) => each.kill());
  const nodes = [start('writer'), start('reader'), start('killed'), start('new node')] as const;
  const [[writer, reader, killed, added], first, restorer] = [nodes, nodes.slice(0, 3), start('restore')];
  const open = (node: Process, options: Partial<DatabaseOptions> = {}): Promise<null> => {
    const at = nodes.indexOf(node);
    const own = { id: at + 1, address: addresses[at] ?? '', directory: node.directory };
    return node.call('open', { ...own, peers: addresses.slice(0, 3), backup: { store }, ...options });
  };
  createSource(source, megabytes);
  const expected = `${await restorer.call('digest', source)} rebuilt`;
  yield* await measurePhase('import', first, async () => {
    await Promise.all(first.map((node) => open(node, { from: node === writer ? source : `${source}-absent` })));
    await writer.call('lead', null);
    await until(async () => (await listBackups(store)).length > 0);
  });
  let slowestMs = 0;
  const killWhileStaging = async (): Promise<void> => {
    const stagedBytes = (): number => sizeOf(join(killed.directory, 'db')) + sizeOf(join(killed.directory, 'db-wal'));
    await until(() => stagedBytes() > megabytes * MB * (1 + EVENT_SHARE / 2));
    await killed.restart();
    await open(killed);
    await killed.call('catchUp', null);
  };
  yield* await measurePhase('rebuild', first, async () => {
    const reading = reader.call('readUntilRebuilt', null);
    [slowestMs] = await Promise.all([reading, writer.call('migrate', REBUILD), killWhileStaging()]);
    await killed.call('catchUp', null);
  });
  yield plainFigure('  rebuild, reader: slowest linearizable read', 'ms', [slowestMs]);
  yield* await measurePhase('add a node', nodes, () => open(added, { join: true }));
  for (const node of nodes.toReversed()) {
    assert.equal(await restorer.call('digest', join(node.directory, 'db')), expected, `the rows of ${node.name}`);
  }
  await writer.call('close', null);
  yield plainFigure('periods in the backup; 1 if it has no gap', '', [(await listBackups(store)).length]);
  await restorer.restart();
  const to = join(restorer.directory, 'db');
  mkdirSync(restorer.directory);
  yield* await measurePhase('restore', [restorer], () => restorer.call('restore', { store, to }));
  assert.equal(await restorer.call('digest', to), expected, 'the restored rows');
}

export const sqliteLarge: Scenario = {
  name: 'sqlite-large',
  title: 'imports --megabytes into three nodes, rebuilds 80 % of it, kills a follower, adds a node and restores; Linux',
  async *measure({ megabytes, isQuick }) {
    await using cleanup = new AsyncDisposableStack();
    const scratch = cleanup.adopt(await makeScratch(), (each) => each.remove());
    yield* measureIn(scratch.directory, megabytes ?? (isQuick ? 25 : 250), cleanup);
  },
};
