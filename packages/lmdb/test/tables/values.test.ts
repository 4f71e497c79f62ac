/** The values that keys, indexes and bounds take, before and from cluster version 8. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ApplyFailedError } from 'zlayer-consensus';
import { httpStatus } from 'zlayer-consensus/app';
import { thrownOf } from 'zlayer-consensus/toolkit';
import { fc } from '../../../../test/support/fast-check.ts';
import { DuplicateKeyError, table } from '../../src/index.ts';
import { SortedChanges } from '../../src/rows/sorted-changes.ts';
import { keyBytes, keyOf } from '../../src/rows/state-key.ts';
import { openInline } from './inline.ts';

interface Row {
  id: string | number;
  text?: string | number;
  constructor?: string;
}

const tables = { t: table<Row>().key('id').unique('text', ['text']) };
const HALF = '😀'.slice(0, 1);

test('any text has a key, which decodes to it, and sorts by code point', () => {
  const unit = fc.constantFrom('\0', 'a', 'é', '\ud7ff', '\ud83d', '\ude00', '\ue000', '\uffff', '한');
  const text = fc.string({ unit, maxLength: 5 });
  const points = (given: string) =>
    Array.from(given, (char) => char.codePointAt(0).toString(16).padStart(6, '0')).join('');
  const property = fc.property(text, text, (a, b) => {
    assert.deepEqual(keyOf('', keyBytes([a, b])), [a, b]);
    assert.equal(keyBytes(a) < keyBytes(b), points(a) < points(b));
  });
  return fc.assert(property, { numRuns: 2000 });
});

test('half an emoji can be a key, an indexed value, a bound and a cursor, but not in an old entry', async (t) => {
  const { replica, inCommand, inQuery } = await openInline(t, tables);
  replica.clusterVersion = 7;
  for (const row of [{ id: HALF }, { id: 1, text: HALF }]) {
    await assert.rejects(
      inCommand((db) => db.t.insert(row)),
      /must be finite numbers or well-formed strings/,
    );
  }
  replica.clusterVersion = 8;
  const rows = [`a${HALF}`, 'a\ufffd', 'a😀'].map((text) => ({ id: text, text }));
  await inCommand((db) => rows.map((row) => db.t.insert(row)));
  await replica.reopen();
  inQuery((db) => {
    assert.deepEqual([db.t.get(rows[0]), db.t.by.text.get(rows[0])], [rows[0], rows[0]]);
    assert.deepEqual(db.t.by.text.range({ from: `a${HALF}` }).toArray(), rows);
    assert.deepEqual(db.t.page({ limit: 5, cursor: db.t.page({ limit: 1 }).next }).items, rows.slice(1));
  });
});

test('Infinity bounds every type, but only the numbers in an old entry', async (t) => {
  const { replica, inCommand, inQuery } = await openInline(t, tables);
  await inCommand((db) => [1, 'a', '\u{10ffff}'].map((id) => db.t.insert({ id, text: id })));
  const counts = (db) =>
    [db.t, db.t.by.text].flatMap((each) => [each.count({ to: Infinity }), each.count({ from: Infinity })]);
  assert.deepEqual(
    [inQuery(counts), await inCommand(counts)],
    [
      [3, 0, 3, 0],
      [3, 0, 3, 0],
    ],
  );
  replica.clusterVersion = 7;
  assert.deepEqual(await inCommand(counts), [1, 2, 1, 2]);
});

test("an index reads only a row's own fields, but the prototype's in an old entry", async (t) => {
  const { replica, inCommand } = await openInline(t, { t: table<Row>().key('id').index('maker', ['constructor']) });
  const insert = (db) => [db.t.insert({ id: 1 }), db.t.by.maker.count({ prefix: { constructor: null } })];
  replica.clusterVersion = 7;
  await assert.rejects(inCommand(insert), /'constructor' must be a string/);
  replica.clusterVersion = 8;
  assert.deepEqual(await inCommand(insert), [{ id: 1 }, 1]);
});

test('a value that no key can hold is a 400 that names the rule', async (t) => {
  const { inCommand } = await openInline(t, tables);
  for (const [row, message] of [
    [{ id: 'x'.repeat(2000) }, /^t: \(id\) is too long: it may have 1978 bytes/],
    [{ id: 1, text: 'é'.repeat(1000) }, /^t.by.text: \(text\) is too long/],
    [{ id: Infinity }, /^t: 'id' must be finite/],
    [{ id: 1, text: -Infinity }, /^t.by.text: 'text' must be finite/],
  ]) {
    const error = await inCommand((db) => db.t.insert(row)).catch((thrown) => thrown);
    assert.match(error.message, message);
    assert.equal(httpStatus(new ApplyFailedError({ term: 1, index: 1 }, true, thrownOf(error))), 400);
  }
  await inCommand((db) => db.t.insert({ id: 'x'.repeat(1973), text: 1 }));
});

test('a caught duplicate changes nothing, so that later scans sort nothing again', async (t) => {
  const sorting = t.mock.method(SortedChanges.prototype, 'with');
  const { inCommand } = await openInline(t, { t: table<Row>().key('id').index('a', ['id']).unique('text', ['text']) });
  await inCommand((db) => {
    for (let id = 0; id < 100; id += 1) {
      db.t.insert({ id, text: id });
      assert.throws(() => db.t.insert({ id: -1, text: id }), DuplicateKeyError);
      assert.equal(db.t.by.a.count({ to: 1 }), 1);
    }
  });
  const sortedCount = sorting.mock.calls.reduce((sum, call) => sum + call.arguments[0].length, 0);
  assert.ok(sortedCount <= 301, String(sortedCount));
});

test('the check of old copies reads each member of a nested row a few times', async (t) => {
  const { inCommand } = await openInline(t, { t: table<{ id: number; json: object }>().key('id') });
  let readCount = 0;
  let json = {};
  for (let depth = 0; depth < 100; depth += 1) {
    const inner = json;
    json = {
      a: 1,
      b: 2,
      get inner() {
        readCount += 1;
        return inner;
      },
    };
  }
  await inCommand((db) => {
    db.t.insert({ id: 1, json });
    db.t.get({ id: 1 });
    readCount = 0;
    db.t.update({ id: 1 }, () => undefined);
  });
  assert.ok(readCount <= 300, String(readCount));
});

test('startsWith selects the texts that begin so, within the prefix and the bounds', async (t) => {
  const names = table<{ tenant: number; name: string | number }>().key('tenant', 'name').index('name', ['name']);
  const { replica, inCommand, inQuery } = await openInline(t, { names });
  const all = [1, '', 'a', 'a\0', 'a\0b', 'ab', 'aé', 'a😀', 'b'];
  await inCommand((db) => [1, 2].flatMap((tenant) => all.map((name) => db.names.insert({ tenant, name }))));
  inQuery((db) => {
    const found = (selection: object) =>
      Array.from(db.names.range({ prefix: { tenant: 1 }, ...selection }), ({ name }) => name);
    for (const startsWith of ['', 'a', 'a\0', 'aé', 'c', 'a'.repeat(3000)]) {
      const expected = all.filter((name) => typeof name === 'string' && name.startsWith(startsWith));
      assert.deepEqual(
        [found({ startsWith }), found({ startsWith, reverse: true })],
        [expected, expected.toReversed()],
      );
      assert.equal(db.names.by.name.count({ startsWith }), 2 * expected.length);
    }
    assert.deepEqual(found({ startsWith: 'a', from: 'ab', to: 'a😀' }), ['ab', 'aé']);
    assert.throws(() => found({ startsWith: 1 }), /startsWith is the beginning of its text/);
  });
  replica.clusterVersion = 7;
  await assert.rejects(
    inCommand((db) => db.names.by.name.count({ startsWith: 'a' })),
    TypeError,
  );
});
