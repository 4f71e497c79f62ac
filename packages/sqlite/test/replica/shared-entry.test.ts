import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { describe, type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { sql as drizzleSql } from 'drizzle-orm';
import knex from 'knex';
import { Kysely, sql as kyselySql } from 'kysely';
import { PayloadTooLargeError } from 'zlayer-consensus';
import type { Entry } from 'zlayer-consensus/ports';
import type { Transaction } from '../../src/database/transaction.ts';
import { OpenFiles } from '../../src/file/open-files.ts';
import { PageReader } from '../../src/file/page-reader.ts';
import { drizzle } from '../../src/orm/drizzle.ts';
import { knexConfig } from '../../src/orm/knex.ts';
import { ReplicatedDialect } from '../../src/orm/kysely.ts';
import { PrismaReplicated } from '../../src/orm/prisma.ts';
import { decodeEnvelope } from '../../src/replica/envelope.ts';
import { APPEND_MS, JOIN_MS } from '../../src/replica/pending-entry.ts';
import { REQUEST_INTERVAL_MS } from '../../src/replica/write-token.ts';
import { sql } from '../../src/sql/sql.ts';
import type { View } from '../../src/sql/view.ts';
import { mockTime } from '../support/mock-time.ts';
import { newPath } from '../support/replica.ts';
import { ManualDatabase, TIMEOUT_MS } from './manual-database.ts';

const SCHEMA = `CREATE TABLE item (id INTEGER PRIMARY KEY, body);
  CREATE TABLE child (parent REFERENCES item DEFERRABLE INITIALLY DEFERRED)`;
const LONG = { limitMs: 2 * TIMEOUT_MS };
const OWN_ERROR = Object.assign(new Error('the item exists'), { code: 'OWN' });

const insert = (id: number): string => `INSERT INTO item (id) VALUES (${id})`;
const idsIn = (view: View): unknown[] => view.all(sql`SELECT id FROM item ORDER BY id`).map((row) => row['id']);

/** The state of a call: `pending`, `done`, or the code of its error. */
interface Call {
  state: string;
}

function follow(result: Promise<unknown>): Call {
  const call = { state: 'pending' };
  void result
    .then(
      () => 'done',
      (error) => error.code ?? String(error),
    )
    .then((state) => Object.assign(call, { state }));
  return call;
}

const statesOf = (...calls: readonly Call[]): string[] => calls.map(({ state }) => state);

async function openTwo(t: TestContext) {
  const advance = mockTime(t);
  const log: Entry[] = [];
  const renewals: number[] = [];
  const paths = [newPath(t), newPath(t)] as const;
  const node = await ManualDatabase.open(paths[0], log, (renewal, limitMs) => renewal && renewals.push(limitMs));
  const other = await ManualDatabase.open(paths[1], log);
  /** Applies entries until none is added. */
  const settle = async (nodes = [node, other]): Promise<void> => {
    do {
      nodes.map((each) => each.catchUp());
      await setImmediate();
    } while (nodes.some(({ behind }) => behind > 0));
  };
  void node.exec(SCHEMA);
  await settle();
  advance(1);
  await settle();
  /** The batches that `node` has proposed since. */
  const batches: Uint8Array[] = [];
  node.propose = (entry) => {
    batches.push(...(decodeEnvelope(entry).batch.byteLength > 0 ? [entry] : []));
    node.append(entry);
  };
  const write = (text: string, options = {}): Call =>
    follow(node.transactionAsync(async (transaction) => transaction.exec(text), { ...LONG, ...options }));
  /** Starts a transaction that inserts `id`, and stays open until `end`. */
  const hold = (id: number) => {
    const { promise, resolve: end, reject: fail } = Promise.withResolvers<void>();
    const run = async (transaction: Transaction): Promise<void> => {
      transaction.exec(insert(id));
      await promise;
    };
    return Object.assign(follow(node.transactionAsync(run, LONG)), { end, fail });
  };
  /** Lets `node` take the lease, and run what is queued. Its further entries do not reach the log until `deliver`. */
  const takeLease = async (): Promise<{ deliver: () => void }> => {
    await setImmediate();
    const [{ propose }, withheld] = [node, [] as Uint8Array[]];
    node.propose = (entry) => withheld.push(entry);
    await settle();
    const deliver = (): void => {
      node.propose = propose;
      withheld.map(propose);
    };
    return { deliver };
  };
  /** Lets the lease of `node` expire, by a write of the other node. */
  const overtake = async (): Promise<void> => {
    const call = follow(other.exec(insert(100)));
    while (call.state === 'pending') {
      advance(REQUEST_INTERVAL_MS);
      await settle([other]);
    }
  };
  return { node, other, log, advance, batches, renewals, settle, write, hold, takeLease, overtake };
}

describe('transactions that are queued behind an open one', () => {
  test('share its entry in the order of their calls, and resolve only once it is confirmed', async (t) => {
    const { node, other, batches, renewals, settle, write, takeLease } = await openTwo(t);
    const next = 'INSERT INTO item SELECT max(id) * 10 + ';
    const calls = [write(insert(1)), write(`${next} 2, 0 FROM item`), follow(node.exec(`${next} 3, 0 FROM item`))];
    calls.push(write(`${next} 4, 0 FROM item`));
    const { deliver } = await takeLease();
    assert.deepEqual([new Set(statesOf(...calls)), idsIn(node)], [new Set(['pending']), []]);
    deliver();
    await settle();
    assert.deepEqual([new Set(statesOf(...calls)), idsIn(other)], [new Set(['done']), [1, 12, 123, 1234]]);
    // The first batch takes the lease. The renewals restart only for another limit.
    assert.deepEqual([batches.length, renewals], [2, [LONG.limitMs, TIMEOUT_MS, LONG.limitMs]]);
  });

  for (const failure of ['INSERT INTO child VALUES (-1)', 'INSERT OR ROLLBACK INTO item (id) VALUES (1)']) {
    test(`fail on their own with ${failure}`, async (t) => {
      const { node, other, settle, write } = await openTwo(t);
      const calls = [write(insert(1)), write(failure), write(insert(2)), follow(node.exec(failure)), write(insert(3))];
      await settle();
      assert.deepEqual(
        statesOf(...calls).map((state) => state.slice(0, 6)),
        ['done', 'SQLITE', 'done', 'SQLITE', 'done'],
      );
      assert.deepEqual(idsIn(other), [1, 2, 3]);
    });
  }

  for (const kind of ['an async', 'a synchronous']) {
    test(`do not fail with ${kind} one that is too large for the disk`, async (t) => {
      const { node, other, advance, settle, write } = await openTwo(t);
      t.mock.method(OpenFiles.prototype, 'freeBytes', () => 0);
      const large = 'INSERT INTO item VALUES (2, randomblob(2000000))';
      const calls = [write(insert(1)), kind === 'an async' ? write(large) : follow(node.exec(large)), write(insert(3))];
      await settle();
      advance(1);
      await setImmediate();
      await settle();
      assert.deepEqual(
        [statesOf(...calls), idsIn(other)],
        [
          ['done', 'NO_SPACE', 'done'],
          [1, 3],
        ],
      );
      assert.equal(other.machine.contentChecksum, node.machine.contentChecksum);
    });
  }

  test('do not delay its commit by staying open, and then commit alone, before a waiting node', async (t) => {
    const { node, other, advance, settle, write, hold } = await openTwo(t);
    const [first, slow, last] = [write(insert(1)), hold(2), hold(4)];
    await settle();
    const waiting = follow(other.exec(insert(3)));
    advance(APPEND_MS);
    await settle();
    assert.deepEqual([statesOf(first, slow), idsIn(node)], [['done', 'pending'], [1]]);
    slow.end();
    await settle();
    advance(1);
    await settle();
    assert.deepEqual(
      [statesOf(slow, waiting, last), idsIn(node)],
      [
        ['done', 'done', 'pending'],
        [1, 2, 3],
      ],
    );
  });

  test('keep the lease while they are open, even if nothing else is queued and a node is waiting', async (t) => {
    const { other, advance, settle, write, hold } = await openTwo(t);
    const [first, slow] = [write(insert(1)), hold(2)];
    await settle();
    const waiting = follow(other.exec(insert(3)));
    await settle();
    advance(APPEND_MS);
    await settle();
    advance(200);
    await settle();
    assert.deepEqual(statesOf(first, slow, waiting), ['done', 'pending', 'pending']);
    slow.end();
    await settle();
    advance(1);
    await settle();
    assert.deepEqual(
      [statesOf(slow, waiting), idsIn(other)],
      [
        ['done', 'done'],
        [1, 2, 3],
      ],
    );
  });

  test('let a waiting node write after the one on top of the entry is rolled back', async (t) => {
    const { other, advance, settle, write, hold } = await openTwo(t);
    const [, failing, last] = [write(insert(1)), hold(2), hold(4)];
    await settle();
    const waiting = follow(other.exec(insert(3)));
    await setImmediate();
    advance(APPEND_MS);
    failing.fail(OWN_ERROR);
    await setImmediate();
    await settle();
    assert.deepEqual(statesOf(failing, waiting, last), ['OWN', 'done', 'pending']);
  });

  test('commit into the next entry if theirs is in flight, and time out without a trace meanwhile', async (t) => {
    for (const [waitMs, state, ids] of [
      [0, 'done', [1, 2]],
      [TIMEOUT_MS, 'TIMEOUT', [1]],
    ] as const) {
      await t.test(state, async (inner) => {
        const { other, advance, settle, write, hold, takeLease } = await openTwo(inner);
        const [, slow] = [write(insert(1)), hold(2)];
        const { deliver } = await takeLease();
        advance(APPEND_MS);
        slow.end();
        await setImmediate();
        advance(waitMs);
        deliver();
        await settle();
        assert.deepEqual([slow.state, idsIn(other)], [state, ids]);
      });
    }
  });

  test('stop joining after a time, and near the size of one entry', async (t) => {
    const { node, advance, batches, settle, write } = await openTwo(t);
    write(insert(1));
    follow(node.transactionAsync(async () => advance(JOIN_MS)));
    write('INSERT INTO item VALUES (2, randomblob(1000000))');
    const last = write('INSERT INTO item VALUES (3, randomblob(100000))');
    await settle();
    assert.deepEqual([last.state, batches.length], ['done', 4]);
    assert.ok((batches.at(-1)?.byteLength ?? 0) < 200_000);
  });

  test('do not join a batch that has shrunk the database', async (t) => {
    const { node, other, settle, write } = await openTwo(t);
    write('INSERT INTO item VALUES (1, randomblob(40000))');
    await settle();
    // A batch saves the old contents of truncated pages only if they are in the WAL.
    const external = new DatabaseSync(node.path);
    external.exec('PRAGMA wal_checkpoint(PASSIVE)');
    external.close();
    write('DELETE FROM item; PRAGMA incremental_vacuum');
    const last = write('INSERT INTO item VALUES (2, zeroblob(40000))');
    await settle();
    assert.deepEqual([last.state, idsIn(other)], ['done', [2]]);
    assert.equal(other.machine.contentChecksum, node.machine.contentChecksum);
  });

  test('do not share an entry with a migration, or with a transaction without foreign keys', async (t) => {
    const { node, batches, settle, write } = await openTwo(t);
    const calls = [write(insert(1)), write(insert(2), { enforcesForeignKeys: false }), write(insert(3))];
    calls.push(follow(node.machine.transaction((writer) => writer.exec(insert(4)), { isMigration: true })));
    await settle();
    assert.deepEqual([new Set(statesOf(...calls)), batches.length], [new Set(['done']), 6]);
  });

  test('have the lease renewed for their whole limit, even after a long one', async (t) => {
    const { advance, renewals, settle, hold } = await openTwo(t);
    const [first] = [hold(1), hold(2)];
    await settle();
    advance(1000);
    first.end();
    await settle();
    assert.deepEqual(renewals, [LONG.limitMs, LONG.limitMs]);
  });

  test('are invisible to a read-only transaction, which waits until their batch is decided', async (t) => {
    const { node, advance, settle, write, hold } = await openTwo(t);
    write(insert(1));
    const slow = hold(2);
    await settle();
    const reading = node.transactionAsync(async (view) => idsIn(view), { readOnly: true });
    const call = follow(reading);
    await settle();
    assert.deepEqual([call.state, idsIn(node)], ['pending', []]);
    advance(APPEND_MS);
    await settle();
    assert.deepEqual(await reading, [1]);
    slow.end();
    await settle();
    assert.deepEqual([slow.state, idsIn(node)], ['done', [1, 2]]);
  });
});

describe('a shared entry', () => {
  test('that is lost fails its open transactions, and its synchronous ones are repeated', async (t) => {
    const { node, other, advance, settle, write, hold, takeLease, overtake } = await openTwo(t);
    const calls = [write(insert(1)), follow(node.exec(insert(2))), write('SELECT * FROM item'), hold(3)];
    const { deliver } = await takeLease();
    await overtake();
    deliver();
    await settle();
    advance(1);
    await settle();
    assert.deepEqual(
      [statesOf(...calls), idsIn(other)],
      [
        ['TIMEOUT', 'done', 'TIMEOUT', 'TIMEOUT'],
        [2, 100],
      ],
    );
  });

  test('that the log refuses fails its open transactions, and its synchronous ones are repeated', async (t) => {
    const { node, other, advance, settle, write, hold } = await openTwo(t);
    const calls = [write(insert(1)), follow(node.exec(insert(2))), write(insert(3)), hold(4)];
    await settle();
    const { propose } = node;
    node.propose = () => {
      node.propose = propose;
      throw new PayloadTooLargeError(2, 1, 'too large');
    };
    advance(APPEND_MS);
    await settle();
    assert.deepEqual(statesOf(...calls), ['PAYLOAD_TOO_LARGE', 'done', 'PAYLOAD_TOO_LARGE', 'TIMEOUT']);
    assert.deepEqual(idsIn(other), [2]);
  });

  test('that is in flight when the database is closed leaves the outcome of each commit unknown', async (t) => {
    const { node, write, takeLease } = await openTwo(t);
    const calls = [write(insert(1)), write(insert(2))];
    await takeLease();
    await node.close();
    await setImmediate();
    assert.deepEqual(statesOf(...calls), ['INDETERMINATE', 'INDETERMINATE']);
  });

  test('is undone with all its commits after a crash', async (t) => {
    const { node, log, settle, write, hold } = await openTwo(t);
    [1, 2, 3].map((id) => write(insert(id)));
    hold(4);
    await settle();
    const restarted = await ManualDatabase.open(node.copyFiles(t), log);
    restarted.catchUp();
    assert.deepEqual([idsIn(restarted), restarted.machine.condition], [[], 'valid']);
    await restarted.close();
  });

  test('is not confirmed in a file that has a commit which could not be read back', async (t) => {
    const { node, advance, settle, write, hold } = await openTwo(t);
    write(insert(1));
    const second = hold(2);
    await settle();
    t.mock.method(PageReader.prototype, 'readFrames', () => assert.fail('EIO'), { times: 1 });
    second.end();
    await setImmediate();
    advance(APPEND_MS);
    assert.throws(() => node.catchUp(), { code: 'WRITE_FAILED' });
    assert.deepEqual(idsIn(node), []);
  });
});

describe("the application's own error, after it has read a write that is not durable", () => {
  const SELECT = 'SELECT id FROM item';
  const check = (rows: unknown): void => {
    assert.match(JSON.stringify(rows), /1/);
    throw OWN_ERROR;
  };
  const KINDS: Readonly<Record<string, (node: ManualDatabase, t: TestContext) => Promise<unknown>>> = {
    transactionAsync: (node) => node.transactionAsync(async (transaction) => check(idsIn(transaction))),
    'a deferred constraint': (node) =>
      node
        .transactionAsync(async (transaction) => transaction.exec('INSERT INTO child SELECT -id FROM item'))
        .catch((error) => Promise.reject(error.code === 'SQLITE_CONSTRAINT_FOREIGNKEY' ? OWN_ERROR : error)),
    Kysely: (node) =>
      new Kysely({ dialect: new ReplicatedDialect(node) })
        .transaction()
        .execute(async (tx) => check((await kyselySql.raw(SELECT).execute(tx)).rows)),
    Drizzle: (node) => drizzle(node).transaction(async (tx) => check(await tx.all(drizzleSql.raw(SELECT)))),
    Knex: (node, t) => {
      const db = knex({ ...knexConfig(node), acquireConnectionTimeout: TIMEOUT_MS });
      t.after(() => db.destroy());
      return db.transaction(async (tx) => check(await tx.raw(SELECT)));
    },
  };
  for (const [name, run] of Object.entries(KINDS)) {
    for (const [isLost, state] of [
      [false, 'OWN'],
      [true, 'TIMEOUT'],
    ] as const) {
      test(`is ${isLost ? 'replaced by TIMEOUT if that is lost' : 'reported once it is'}: ${name}`, async (t) => {
        const { node, advance, settle, hold, takeLease, overtake } = await openTwo(t);
        const first = hold(1);
        const { deliver } = await takeLease();
        const call = follow(run(node, t));
        // Knex's pool hands out connections on a timer.
        for (let turn = 0; turn < 3; turn += 1) {
          advance(1);
          await setImmediate();
        }
        first.end();
        await setImmediate();
        advance(10_000);
        await setImmediate();
        assert.equal(call.state, 'pending');
        await (isLost ? overtake() : undefined);
        deliver();
        await settle();
        assert.equal(call.state, state);
      });
    }
  }

  test('is replaced by TIMEOUT after the timeout of the call', async (t) => {
    const { advance, write, takeLease } = await openTwo(t);
    write(insert(1));
    const call = write(insert(1), { timeoutMs: 1000 });
    await takeLease();
    advance(1000);
    await setImmediate();
    assert.equal(call.state, 'TIMEOUT');
  });

  test('does not occur with Prisma, whose transactions begin after the write is durable', async (t) => {
    const { node, write, takeLease } = await openTwo(t);
    const adapter = await new PrismaReplicated(node).connect();
    write(insert(1));
    const call = follow(adapter.startTransaction());
    await takeLease();
    assert.equal(call.state, 'pending');
  });
});
