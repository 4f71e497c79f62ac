/**
 * Transactions that share log entries, with failures, lost leases and crashes at random points.
 * `TEST_SEED=1 SHARED_ENTRY_SEEDS=1000 npm test -- packages/sqlite/test/replica/shared-entry-model.slow.test.ts` runs more.
 */
import assert from 'node:assert/strict';
import { readFileSync, statSync, truncateSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import type { Entry } from 'zlayer-consensus/ports';
import { Random, TEST_SEED } from '../../../../test/support/random.ts';
import type { Transaction } from '../../src/database/transaction.ts';
import { sql } from '../../src/sql/sql.ts';
import type { View } from '../../src/sql/view.ts';
import { mockTime } from '../support/mock-time.ts';
import { newPath } from '../support/replica.ts';
import { ManualDatabase } from './manual-database.ts';

const SEEDS = Number(process.env['SHARED_ENTRY_SEEDS'] ?? 3);
const STEPS = 200;
const SCHEMA = `CREATE TABLE item (at INTEGER PRIMARY KEY, id UNIQUE, last, body);
  CREATE TABLE child (parent REFERENCES item DEFERRABLE INITIALLY DEFERRED); INSERT INTO item (id) VALUES (0)`;
const FAILURES = ['INSERT INTO child VALUES (-1)', 'INSERT OR ROLLBACK INTO item (id) VALUES (0)', 'SELECT x'] as const;

const lastOf = (view: View): unknown => view.get(sql`SELECT id FROM item ORDER BY at DESC LIMIT 1`)?.['id'];

/** Each transaction inserts a row with its own ID, and that of the last row before it. */
class Workload {
  readonly acknowledged = new Set<unknown>([0]);
  /** The IDs that a read outside a transaction, or a transaction that has ended without `TIMEOUT`, has seen. */
  readonly seen = new Set<unknown>();
  /** The paths of copies that were taken within a transaction. */
  readonly crashes: string[] = [];
  runningCount = 0;
  /** The number of open transactions that have read a write that was not confirmed. */
  stackedCount = 0;
  readonly #t: TestContext;
  readonly #random: Random;
  #lastId = 0;

  constructor(t: TestContext, random: Random) {
    this.#t = t;
    this.#random = random;
  }

  async transact(node: ManualDatabase): Promise<void> {
    const [id, random] = [++this.#lastId, this.#random];
    const [isSync, readOnly, fails] = [random.once(5), random.once(10), random.once(8)];
    let last: unknown = 0;
    const write = (transaction: Transaction): void => {
      last = lastOf(transaction);
      this.#insert(transaction, id);
    };
    const finish = (transaction: Transaction): void =>
      transaction.exec(fails ? random.pick(FAILURES) : random.once(20) ? `CREATE TABLE t${id} (a)` : '');
    const writeSlowly = async (transaction: Transaction): Promise<void> => {
      write(transaction);
      await this.#linger(node, last !== lastOf(node));
      finish(transaction);
    };
    this.runningCount += 1;
    try {
      if (readOnly) {
        last = await node.transactionAsync(async (each) => lastOf(each), { readOnly, consistency: 'stale' });
      } else {
        await (isSync ? node.transaction((each) => [write(each), finish(each)]) : node.transactionAsync(writeSlowly));
        this.acknowledged.add(id);
      }
    } catch (error) {
      assert.match(Object(error).code, fails ? /^SQLITE_|^TIMEOUT$/ : /^TIMEOUT$/, String(error));
      last = Object(error).code === 'TIMEOUT' ? 0 : last;
    }
    this.seen.add(last);
    this.runningCount -= 1;
  }

  #insert(transaction: Transaction, id: number): void {
    const bytes = this.#random.once(100) ? 1_200_000 : this.#random.below(6000);
    transaction.run(sql`INSERT INTO item VALUES (NULL, ${id}, ${Number(lastOf(transaction))}, randomblob(${bytes}))`);
    transaction.exec(`UPDATE item SET body = NULL WHERE id = ${this.#random.below(id)}; PRAGMA incremental_vacuum`);
  }

  async #linger(node: ManualDatabase, isStacked: boolean): Promise<void> {
    const random = this.#random;
    this.stackedCount += Number(isStacked);
    if (isStacked && random.once(12)) {
      const path = node.copyFiles(this.#t);
      truncateSync(`${path}-wal`, Math.max(0, statSync(`${path}-wal`).size - random.below(3) * random.below(40_000)));
      this.crashes.push(path);
    }
    for (let turns = random.once(6) ? random.below(8) : 0; turns > 0; turns -= 1) {
      await setImmediate();
    }
  }
}

async function run(t: TestContext, seed: number): Promise<void> {
  const [random, advance] = [new Random(seed), mockTime(t)];
  const log: Entry[] = [];
  const open = (): Promise<ManualDatabase> => ManualDatabase.open(newPath(t), log);
  const [first, second, witness] = [await open(), await open(), await open()];
  const [all, workload] = [[first, second, witness], new Workload(t, random)];
  void first.exec(SCHEMA);
  await setImmediate();
  all.map((node) => node.catchUp());
  for (let step = 0; step < STEPS || workload.runningCount > 0; step += 1) {
    assert.ok(step < 20_000, 'transactions are stuck');
    const node = random.pick([first, second]);
    for (let count = step < STEPS && workload.runningCount < 12 ? random.below(4) : 0; count > 0; count -= 1) {
      void workload.transact(node);
    }
    node.catchUp(random.below(4));
    workload.seen.add(lastOf(node));
    // Long pauses lose the lease.
    advance(random.once(6) ? 600 : random.below(6));
    await setImmediate();
    for (const path of workload.crashes.splice(0)) {
      const restarted = await ManualDatabase.open(path, [...log]);
      [restarted, witness].map((each) => each.catchUp());
      const pages = witness.machine.readPages(1, Number.POSITIVE_INFINITY);
      assert.equal(restarted.machine.condition, 'valid');
      await restarted.close();
      assert.ok(readFileSync(path).equals(pages), 'the files differ');
    }
  }
  all.map((node) => node.catchUp());
  const rows = witness.all(sql`SELECT id, last FROM item ORDER BY at`);
  assert.deepEqual(new Set(rows.map((row) => row['id'])), workload.acknowledged);
  assert.deepEqual(
    rows.slice(1).map((row) => row['last']),
    rows.slice(0, -1).map((row) => row['id']),
  );
  assert.deepEqual(
    [...workload.seen].filter((id) => !workload.acknowledged.has(id)),
    [],
  );
  assert.ok(workload.stackedCount > 0);
  assert.equal(new Set(all.map(({ machine }) => machine.contentChecksum)).size, 1);
  await Promise.all(all.map((node) => node.close()));
}

for (let seed = TEST_SEED; seed < TEST_SEED + SEEDS; seed += 1) {
  test(`transactions that share entries are serial, atomic and isolated, seed ${seed}`, (t) => run(t, seed));
}
