import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type SqlInput, sql } from '../../src/index.ts';
import { openAlone } from '../support/databases.ts';

const bytes = (): ArrayBuffer => Uint8Array.of(1, 2, 3, 4).buffer;
/** Each value, with the SQL literal of what `node:sqlite` binds for it. */
const VALUES: readonly (readonly [SqlInput, string])[] = [
  [true, '1'],
  [false, '0'],
  [bytes(), "X'01020304'"],
  [new ArrayBuffer(0), "X''"],
  [new SharedArrayBuffer(1), "X'00'"],
  [new DataView(bytes(), 1, 2), "X'0203'"],
  [new Uint16Array(bytes(), 2), "X'0304'"],
  [new Float32Array(bytes()), "X'01020304'"],
];

test('booleans and all binary types are bound, in the tag and as positional or named values', async (t) => {
  const database = await openAlone(t, { migrations: { 1: 'CREATE TABLE item (value)' } });
  const positional = database.prepare('SELECT quote(?)').pluck();
  const named = database.prepare('SELECT quote(:value)').pluck();
  for (const [value, literal] of VALUES) {
    await database.run(sql`INSERT INTO item VALUES (${value})`);
    await database.prepare('INSERT INTO item VALUES (?)').run(value);
    await database.prepare('INSERT INTO item VALUES (:value)').run({ value });
    await database.transaction((transaction) => transaction.run(sql`INSERT INTO item VALUES (${value})`));
    const stored = await database.write(sql`DELETE FROM item RETURNING quote(value) AS literal`);
    assert.deepEqual(stored, new Array(4).fill({ literal }));
    assert.deepEqual(await database.read(() => [positional.get(value), named.get({ value })]), [literal, literal]);
  }
});

test('a write copies binary data of any type, and its id compares the bytes', async (t) => {
  const database = await openAlone(t);
  const write = (value: SqlInput) =>
    database.write(sql`INSERT INTO item (text) VALUES (${value}) RETURNING hex(text) AS hex`, { id: 'key' });
  const buffer = bytes();
  const writing = write(buffer);
  new Uint8Array(buffer).fill(0);
  assert.deepEqual(await writing, [{ hex: '01020304' }]);
  assert.deepEqual(await write(new Float32Array(bytes())), [{ hex: '01020304' }]);
  await assert.rejects(write(buffer), /already used with other values/);
});
