/** An on-disk state. */

import type { Codec } from '../../packages/consensus/src/base/ports/codec.ts';
import { membershipEntry, normalEntry } from '../../packages/consensus/src/core/entry.ts';
import { logId } from '../../packages/consensus/src/core/ids.ts';
import { msgpackCodec } from '../../packages/consensus/src/data/msgpack-codec.ts';
import { Driven } from '../../packages/consensus/test/support/driven.ts';
import type { StateReadTransaction } from '../../packages/lmdb/src/rows/state-transaction.ts';
import { LmdbStateMachine } from '../../packages/lmdb/src/store/lmdb-state-machine.ts';
import { sampleBytes } from '../../packages/testing/src/conformance/expect.ts';
import { uniformMembership } from '../../packages/testing/src/conformance/sample-entries.ts';
import { describeValue } from './describe-value.ts';
import type { GoldenStore } from './golden-store.ts';

type Key = string | number | readonly (string | number)[];

interface Put {
  readonly table: string;
  readonly key: Key;
  readonly value: unknown;
}

const codec: Codec<Put, null> = msgpackCodec();

/** Keys of every kind, and values of every kind that a row may have. */
const ROWS: readonly Put[] = [
  { table: 'texts', key: '', value: 'empty key' },
  { table: 'texts', key: 'ä', value: { nested: [1, { deep: true }] } },
  { table: 'numbers', key: -1.5, value: 1 },
  { table: 'numbers', key: Number.MAX_SAFE_INTEGER, value: null },
  { table: 'lists', key: ['a', 1], value: sampleBytes(30, 2) },
  { table: 'lists', key: ['a', 2, 'b'], value: new Date(1_700_000_000_000) },
  { table: 'long', key: 'long', value: 'long '.repeat(2000) },
];

const TABLES = ['texts', 'numbers', 'lists', 'long'] as const;

function machineIn(directory: string): Driven<Put, null, StateReadTransaction> {
  return new Driven(
    new LmdbStateMachine<Put, null>({
      directory,
      apply(transaction, { table, key, value }) {
        transaction.table<Key, unknown>(table).put(key, value);
        return null;
      },
    }),
  );
}

export const goldenState: GoldenStore = {
  name: 'state',

  async make(directory) {
    const machine = machineIn(directory);
    await machine.open();
    await machine.apply([
      membershipEntry(logId(3, 1), 1000, uniformMembership([1, 2, 3])),
      ...ROWS.map((row, position) => normalEntry(logId(3, 2 + position), 2000 + position, codec.encodeRequest(row))),
    ]);
    await machine.close();
  },

  async read(directory) {
    const machine = machineIn(directory);
    try {
      const applied = await machine.open();
      const rows = machine.read((transaction) =>
        TABLES.map((table) => [table, [...transaction.table<Key, unknown>(table).range()]]),
      );
      return describeValue({ applied, tables: Object.fromEntries(rows) });
    } finally {
      await machine.close();
    }
  },
};
