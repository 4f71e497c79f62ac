/** A write in slices is atomic for queries, for the offline reader, and after a crash at any of its transactions. */
import assert from 'node:assert/strict';
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { StateEnvironment } from '../../src/disk/state-environment.ts';
import { LmdbStateMachine, openStateReader } from '../../src/index.ts';
import { Replica } from './replica.ts';
import { makeDirectory } from './state-kit.ts';

const ROWS = 9000;
const REDO = { from: '\x01mark', to: '\x01s', isReverse: false };

type Generations = Replica<LmdbStateMachine<number, null>>;

/** Generation 1 stores the even keys. Generation 2 removes every fourth key, and stores all others. */
function replicaIn(directory: string, clusterVersion = 8, onWrite?: () => void): Generations {
  const machine = new LmdbStateMachine<number, null>({
    directory,
    onWrite,
    apply(transaction, generation) {
      const table = transaction.table<number, string>('t');
      for (let key = 0; key < ROWS; key += generation === 1 ? 2 : 1) {
        if (generation === 2 && key % 4 === 0) {
          table.remove(key);
        } else {
          table.put(key, `${generation}`.repeat(key === 7 ? 10_000 : 3));
        }
      }
      return null;
    },
  });
  return new Replica(machine, clusterVersion);
}

async function summaryOf(replica: Generations): Promise<unknown> {
  const rows = replica.machine.read((transaction) => {
    const table = transaction.table<number, string>('t');
    const values = new Set(Array.from(table.range(), ([, value]) => value));
    return { values, count: table.count(), part: table.count({ from: 3000, to: 7000 }) };
  });
  return { ...rows, checksum: await replica.checksum() };
}

function copyState(context: TestContext, from: string): string {
  const to = makeDirectory(context);
  cpSync(join(from, 'state-1'), join(to, 'state-1'), { recursive: true });
  return to;
}

/** Writes both generations, and copies the state after each transaction of the second. */
async function record(context: TestContext, storedVersion: number, clusterVersion: number) {
  const directory = makeDirectory(context);
  const copies: string[] = [];
  let isWatching = false;
  const replica = replicaIn(directory, storedVersion, () => {
    if (isWatching) {
      copies.push(copyState(context, directory));
    }
  });
  await replica.open();
  await replica.apply([1]);
  const summaries = [null, await summaryOf(replica)];
  await replica.reopen();
  isWatching = true;
  replica.clusterVersion = clusterVersion;
  await replica.apply([2]);
  summaries.push(await summaryOf(replica));
  await replica.machine.close();
  return { copies, summaries };
}

/** Returns the index of a copy, after checking that it has exactly the state at that index. */
async function checkCopy(context: TestContext, copy: string, summaries: readonly unknown[]): Promise<number> {
  const reader = await openStateReader(join(copy, 'state-1'), { isInUse: false });
  const { index } = reader.applied.lastApplied;
  // One row is the record of the cluster version.
  assert.equal([...reader.rowBytes()].length - 1, index === 1 ? ROWS / 2 : ROWS * 0.75);
  await reader.close();
  const [restarted, restored] = [await replicaIn(copy).open(), await replicaIn(makeDirectory(context)).open()];
  assert.deepEqual(await summaryOf(restarted), summaries[index]);
  await restored.restoreFrom(restarted);
  await Promise.all([restarted.machine.close(), restored.machine.close()]);
  const environment = await StateEnvironment.open(join(copy, 'state-1'));
  assert.deepEqual([...environment.rows(REDO)], []);
  await environment.close();
  return index;
}

test('a crash after any transaction leaves the old state or the new one', async (context) => {
  const { copies, summaries } = await record(context, 8, 8);
  const indexes: number[] = [];
  for (const copy of copies) {
    indexes.push(await checkCopy(context, copy, summaries));
  }
  assert.deepEqual(indexes, [1, 1, 1, 2, 2, 2, 2]);
});

test('queries see the new state after each transaction', async (context) => {
  const directory = makeDirectory(context);
  const seen: Promise<unknown>[] = [];
  const replica = await replicaIn(directory, 8, () => seen.push(summaryOf(replica))).open();
  await replica.apply([1]);
  await replica.flush();
  seen.length = 0;
  await replica.apply([2]);
  const expected = await summaryOf(replica);
  await replica.flush();
  assert.deepEqual(await Promise.all(seen), new Array(7).fill(expected));
  await replica.machine.close();
});

test('a crash while a start finishes the write loses nothing', async (context) => {
  const { copies, summaries } = await record(context, 8, 8);
  const [committed = ''] = copies.slice(3);
  const later: string[] = [];
  const { writeRows } = StateEnvironment.prototype;
  async function copying(this: StateEnvironment, ...call: Parameters<typeof writeRows>): Promise<void> {
    await writeRows.apply(this, call);
    later.push(copyState(context, committed));
  }
  const writes = context.mock.method(StateEnvironment.prototype, 'writeRows', copying);
  await (await replicaIn(committed).open()).machine.close();
  writes.mock.restore();
  assert.equal(later.length, 3);
  for (const copy of later) {
    assert.equal(await checkCopy(context, copy, summaries), 2);
  }
});

for (const clusterVersion of [7, 8]) {
  test(`a state at version 7, which release 0.11.0 may open, gets entries of version ${clusterVersion} in one transaction`, async (context) => {
    const { copies } = await record(context, 7, clusterVersion);
    assert.equal(copies.length, 1);
  });
}

for (const [lost, keysOf] of [
  ['one redo row', (keys: string[]) => keys.slice(2, 3)],
  ['all redo rows', (keys: string[]) => keys.slice(1)],
] as const) {
  test(`a start refuses a committed write that has lost ${lost}`, async (context) => {
    const { copies } = await record(context, 8, 8);
    const [committed = ''] = copies.slice(3);
    const environment = await StateEnvironment.open(join(committed, 'state-1'));
    const keys = Array.from(environment.rows(REDO), ([key]) => key);
    await environment.writeRows(keysOf(keys).map((key) => [key, null]));
    await environment.close();
    await assert.rejects(replicaIn(committed).open(), { code: 'CORRUPTION', message: /lacks redo rows/ });
  });
}
