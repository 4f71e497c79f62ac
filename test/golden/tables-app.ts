/**
 * Items in declared tables, with every kind of value that an index stores. The second release ends one index and adds
 * another. Releases have recorded their data with these definitions, so do not change what the command does.
 */

import assert from 'node:assert/strict';
import type { NodeApp } from 'zlayer-consensus/app';
import { table, tableBuilder } from 'zlayer-consensus-lmdb';

interface Item {
  name: string;
}

interface Part {
  item: string;
  number: number;
  code?: string | null;
  isEven: boolean;
}

const PARTS_PER_ITEM = 700;

type Calls = {
  readonly commands: { add(item: string): Promise<unknown> };
  readonly queries: { list(input: undefined, options?: object): Promise<readonly string[]> };
};

export function itemsInTables(max: 1 | 2): NodeApp<unknown, Calls> {
  const parts = table<Part>().key('item', 'number').unique('code', ['code']);
  const second = parts
    .index('number', ['number'], { untilVersion: 2 })
    .index('even', ['isEven', 'code'], { sinceVersion: 2 });
  const { command, query, define } = tableBuilder({
    items: table<Item>().key('name'),
    // Safe: `list` is called only in the second release.
    parts: max === 1 ? (parts.index('number', ['number']) as unknown as typeof second) : second,
  });
  const add = command({
    run(db, item: string) {
      db.items.insert({ name: item });
      for (let number = 0; number < PARTS_PER_ITEM; number += 1) {
        const code = [{ code: `${item}é${number}` }, { code: null }, {}][number % 3];
        db.parts.insert({ item, number, ...code, isEven: number % 2 === 0 });
      }
    },
  });
  const list = query({
    run({ items, parts: { by }, parts: all }) {
      const rows = all.range().toArray();
      const sizeOf = (isSelected: (row: (typeof rows)[0]) => boolean): number => rows.filter(isSelected).length;
      for (const row of rows.filter(({ code }) => typeof code === 'string')) {
        assert.deepEqual(by.code.get({ code: String(row.code) }), row);
      }
      assert.equal(
        by.code.range({ prefix: { code: null } }).toArray().length,
        sizeOf(({ code }) => typeof code !== 'string'),
      );
      for (const isEven of [false, true]) {
        assert.equal(
          by.even.range({ prefix: { isEven } }).toArray().length,
          sizeOf((row) => row.isEven === isEven),
        );
      }
      assert.equal(rows.length, PARTS_PER_ITEM * items.count());
      return Array.from(items.range(), ({ name }) => name);
    },
  });
  return define({ commands: { add }, queries: { list }, versions: { min: 1, max } });
}
