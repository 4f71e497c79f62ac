/**
 * Records a node that was killed while it wrote a window in slices. Release 0.12.0 has recorded its data with this state
 * machine, so do not change what it does.
 */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { startNode } from 'zlayer-consensus';
import { LmdbStateMachine } from 'zlayer-consensus-lmdb';
import { type Settings, singleNode } from './products.ts';
import { copyData } from './releases.ts';

/** A little more than two slices. */
const KEYS: readonly number[] = Array.from({ length: 8300 }, (_, key) => key);

/** The write has three transactions for the redo rows, one for the mark, and three for the slices. */
const TRANSACTION_COUNT = 7;
const COPIES: ReadonlyMap<number, string> = new Map([
  [1, 'before-mark'],
  [5, 'after-mark'],
]);

/** The rows after each request. The second overwrites half of the first one's rows, and removes the others. */
export function rowsOf(generation: number): (readonly [key: number, value: number])[] {
  return KEYS.filter((key) => (generation === 1 ? key % 100 === 0 : key % 200 !== 0)).map((key) => [key, generation]);
}

export interface Generations {
  /** The requests that this process has applied. */
  readonly applied: readonly number[];
  write(generation: number): Promise<unknown>;
  rows(): Promise<unknown[]>;
  stop(): Promise<void>;
}

export async function startGenerations(settings: Settings, onWrite?: () => void): Promise<Generations> {
  const applied: number[] = [];
  const stateMachine = new LmdbStateMachine({
    directory: join(settings.directory, 'state'),
    onWrite,
    apply(transaction, generation: number) {
      const rows = transaction.table<number, number>('rows');
      applied.push(generation);
      for (const [key] of [...rows.range()]) {
        rows.remove(key);
      }
      for (const [key, value] of rowsOf(generation)) {
        rows.put(key, value);
      }
    },
  });
  const node = await startNode({ ...settings, stateMachine });
  return {
    applied,
    write: (generation) => node.propose(generation),
    rows: () => node.read((view) => [...view.table('rows').range()]),
    stop: () => node.shutdown(),
  };
}

/** Fills `root`, and returns the names of the data directories in it. */
export async function recordInterruptedWrite(root: string, address: string): Promise<string[]> {
  const settings = singleNode(join(root, 'running'), address);
  const first = await startGenerations(settings);
  await first.write(1).finally(first.stop);
  let count = 0;
  const second = await startGenerations(settings, () => {
    count += 1;
    const name = COPIES.get(count);
    if (name !== undefined) {
      copyData(settings.directory, join(root, name));
    }
  });
  await second.write(2).finally(second.stop);
  assert.equal(count, TRANSACTION_COUNT);
  return [...COPIES.values()];
}
