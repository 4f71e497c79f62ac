/** A process of the scenario `sqlite-large`. It measures its own memory and the turns of its event loop. Linux only. */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { DatabaseSync } from 'node:sqlite';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Database, type DatabaseOptions, openDatabase, recoverDatabase, sql } from 'zlayer-sqlite';
import { serveRpc } from '../../shared/rpc.ts';

/** The resource usage of a process since the previous call of `usage`. */
export interface Usage {
  readonly peakBytes: number;
  readonly grownBytes: number;
  /** The longest time between two timer ticks, which bounds the longest turn of the event loop. */
  readonly turnMs: number;
  /** The most CPU time of the application's thread between two ticks. */
  readonly turnCpuMs: number;
}

type Method<Params, Result> = { readonly params: Params; readonly result: Result };

export type LargeMethods = {
  readonly open: Method<DatabaseOptions, null>;
  readonly lead: Method<null, null>;
  readonly migrate: Method<string, null>;
  /** Reads until `event` has the column `rebuilt`. Responds with the duration of the slowest linearizable read. */
  readonly readUntilRebuilt: Method<null, number>;
  readonly restore: Method<{ readonly store: string; readonly to: string }, null>;
  /** Checks the integrity of a file that this process does not have open, and returns a hash of its rows. */
  readonly digest: Method<string, string>;
  readonly catchUp: Method<null, null>;
  readonly close: Method<null, null>;
  readonly usage: Method<null, Usage>;
};

const LIMITS = { timeoutMs: 3_600_000 };
const READ_INTERVAL_MS = 10;
let database: Database;

function statusBytes(field: string): number {
  return 1024 * Number(new RegExp(`${field}:\\s*(\\d+)`).exec(readFileSync('/proc/self/status', 'utf8'))?.[1]);
}

function threadCpuMs(): number {
  const { user, system } = process.threadCpuUsage();
  return (user + system) / 1000;
}

let [startBytes, turnMs, turnCpuMs] = [statusBytes('VmRSS'), 0, 0];
let [tickMs, tickCpuMs] = [performance.now(), threadCpuMs()];

function tick(): void {
  const [nowMs, cpuMs] = [performance.now(), threadCpuMs()];
  [turnMs, turnCpuMs] = [Math.max(turnMs, nowMs - tickMs), Math.max(turnCpuMs, cpuMs - tickCpuMs)];
  [tickMs, tickCpuMs] = [nowMs, cpuMs];
}
setInterval(tick, 5);

serveRpc<LargeMethods>({
  async open(options) {
    database = await openDatabase({ ...options, logger: { debug() {}, info() {}, warn() {}, error: console.error } });
    return null;
  },
  async lead() {
    if (database.node.metrics().state !== 'leader') {
      await database.node.transferLeadership(database.node.nodeId);
    }
    return null;
  },
  async migrate(text) {
    await database.transactionAsync(async (transaction) => transaction.exec(text), { ...LIMITS, limitMs: 3_600_000 });
    return null;
  },
  async readUntilRebuilt() {
    const query = sql`SELECT * FROM event ORDER BY id DESC LIMIT 1`;
    const lastId = await database.read((view) => view.get(query)?.['id'], { consistency: 'stale' });
    for (let slowestMs = 0; ; await sleep(READ_INTERVAL_MS)) {
      const startMs = performance.now();
      const row = await database.read((view) => view.get(query), LIMITS);
      slowestMs = Math.max(slowestMs, performance.now() - startMs);
      assert.equal(row?.['id'], lastId, 'a read saw a part of the migration');
      if (row?.['rebuilt'] === 1) {
        return slowestMs;
      }
    }
  },
  restore: (options) => recoverDatabase(options).then(() => null),
  async digest(path) {
    const [file, hash] = [new DatabaseSync(path, { readOnly: true }), createHash('sha1')];
    assert.equal(file.prepare('PRAGMA quick_check').get()?.['quick_check'], 'ok');
    const hasRebuilt = file.prepare("SELECT 1 FROM pragma_table_info('event') WHERE name = 'rebuilt'").get();
    for (const table of ['event', 'account']) {
      for (const { id, body } of file.prepare(`SELECT id, body FROM ${table} ORDER BY id`).iterate()) {
        hash.update(`${id} ${body}`);
      }
    }
    file.close();
    return `${hash.digest('hex')}${hasRebuilt === undefined ? '' : ' rebuilt'}`;
  },
  catchUp: () => database.read(() => null, LIMITS),
  close: () => database.close().then(() => null),
  async usage() {
    tick();
    const peakBytes = statusBytes('VmHWM');
    const usage = { peakBytes, grownBytes: peakBytes - startBytes, turnMs, turnCpuMs };
    // Resets `VmHWM`: see proc_pid_clear_refs(5).
    writeFileSync('/proc/self/clear_refs', '5');
    [startBytes, turnMs, turnCpuMs] = [statusBytes('VmRSS'), 0, 0];
    return usage;
  },
});
