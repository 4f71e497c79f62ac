/**
 * Items in declared tables, with every kind of value that an index stores. The second release ends one index and adds
 * another. Releases have recorded their data with these definitions, so do not change what the command does.
 */

import assert from 'node:assert/strict';
import { isDeepStrictEqual } from 'node:util';
import type { NodeApp } from 'zlayer-consensus/app';
import { type Database, type ReadDatabase, table, tableBuilder } from 'zlayer-consensus-lmdb';

interface Item {
  name: string;
}

interface Part {
  item: string;
  number: number;
  code?: string | null;
  isEven: boolean;
  serial: string;
  padding: string;
}

const PARTS_PER_ITEM = 60;
/** Makes the parts of one item need three steps of a fill, and takes little room in an archive. */
const PADDING = ' '.repeat(20_000);
/** The part that has the serial of part 0. The fill skips it, and the migration removes it. */
const DUPLICATE_NUMBER = 0.5;

type Calls = {
  readonly commands: { add(item: string): Promise<unknown> };
  readonly queries: { list(input: undefined, options?: object): Promise<readonly string[]> };
};

const lasting = table<Part>().key('item', 'number').unique('code', ['code']).index('even', ['isEven', 'code']);
const FIRST_PARTS = lasting.index('number', ['number']);
const SECOND = {
  items: table<Item>().key('name'),
  parts: lasting.index('number', ['number'], { untilVersion: 2 }).unique('serial', ['serial'], { sinceVersion: 2 }),
};

function partsOf(item: string): Part[] {
  return Array.from({ length: PARTS_PER_ITEM }, (_, number) => {
    const code = [{ code: `${item}é${number}` }, { code: null }, {}][number % 3];
    return { item, number, ...code, isEven: number % 2 === 0, serial: `${number}/${item}`, padding: PADDING };
  });
}

/** Checks every row, and every entry of each index. Returns the items. */
function checkedItems({ items, parts }: ReadDatabase<typeof SECOND>): string[] {
  const names = Array.from(items.range(), ({ name }) => name);
  const expected = names.flatMap(partsOf);
  const sortedBy = (textOf: (part: Part) => string): Part[] =>
    expected.toSorted((one, other) => Number(textOf(one) > textOf(other)) - Number(textOf(one) < textOf(other)));
  // The difference that `deepEqual` would print is too long.
  const check = (name: string, found: unknown, wanted: unknown): void =>
    assert.ok(isDeepStrictEqual(found, wanted), `${name} has other rows`);
  const { code, even, serial } = parts.by;
  check('the table', parts.range().toArray(), expected);
  check(
    'code',
    code.range().toArray(),
    sortedBy((part) => part.code ?? ''),
  );
  check(
    'even',
    even.range().toArray(),
    sortedBy((part) => `${part.isEven} ${part.code ?? ''}`),
  );
  check(
    'serial',
    serial.range().toArray(),
    sortedBy((part) => part.serial),
  );
  for (const isEven of [false, true]) {
    const withoutCode = expected.filter((part) => part.isEven === isEven && !part.code);
    check('a prefix of even', even.range({ prefix: { isEven, code: null } }).toArray(), withoutCode);
  }
  for (const part of expected) {
    const found = [parts.get(part), serial.get(part), part.code ? code.get({ code: part.code }) : part];
    check(`a lookup of ${part.serial}`, found, [part, part, part]);
  }
  return names;
}

export function itemsInTables(max: 1 | 2): NodeApp<unknown, Calls> {
  // Safe: `list` is called only in the second release.
  const first = { ...SECOND, parts: FIRST_PARTS as unknown as typeof SECOND.parts };
  const { command, query, define } = tableBuilder(max === 1 ? first : SECOND);
  const add = command({
    run(db, item: string, { version }) {
      db.items.insert({ name: item });
      for (const part of partsOf(item)) {
        db.parts.insert(part);
      }
      if (version === 1) {
        db.parts.insert({ item, number: DUPLICATE_NUMBER, isEven: false, serial: `0/${item}`, padding: '' });
      }
    },
  });
  const removeDuplicates = (db: Database<typeof SECOND>): void => {
    for (const { name } of db.items.range()) {
      db.parts.delete({ item: name, number: DUPLICATE_NUMBER });
    }
  };
  const migrations = max === 1 ? undefined : { 2: removeDuplicates };
  const list = query({ run: checkedItems });
  return define({ commands: { add }, queries: { list }, versions: { min: 1, max }, migrations });
}
