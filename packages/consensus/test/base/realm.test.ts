import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { runInNewContext } from 'node:vm';
import { assertSynchronous } from '../../src/base/ports/apply-function.ts';
import { isError } from '../../src/base/realm.ts';
import { copyOfData } from '../../src/data/copy-data.ts';
import { ValueCodec } from '../../src/data/msgpack-codec.ts';

const DATA = `({
  list: [1, { a: null }], map: new Map([['a', new Set([1])]]), date: new Date(5),
  bytes: new Uint8Array([1]), numbers: new Float64Array([0.5]), memory: new ArrayBuffer(2),
})`;

describe('values of another realm', () => {
  const codec = new ValueCodec('a request');

  test('errors are recognized, with their built-in class', () => {
    const error: unknown = runInNewContext('new (class Mine extends RangeError {})()');
    assert.deepEqual([isError(error), isError(error, RangeError), isError(error, TypeError)], [true, true, false]);
    assert.ok(isError(AbortSignal.abort().reason));
    const others = [null, 'Error', { name: 'Error', message: '' }, runInNewContext('new (class Error {})()')];
    assert.deepEqual(
      others.filter((other) => isError(other)),
      [],
    );
  });

  test('plain data is encoded like that of this realm', () => {
    const local: unknown = new Function(`return ${DATA}`)();
    const expected = Buffer.from(codec.encode(local));
    assert.deepEqual(Buffer.from(codec.encode(runInNewContext(DATA))), expected);
  });

  test('class instances are rejected, even if the class has the name of a built-in one', () => {
    for (const source of ['new (class Map {})()', 'new (class Mine extends Map {})()', '/a/', 'Object.create({})']) {
      assert.throws(() => codec.encode(runInNewContext(source)), /would lose its type/, source);
    }
  });

  test('a query result is copied', () => {
    const original: Record<string, object> = runInNewContext(DATA);
    const shared = Object.entries(copyOfData(original)).filter(([name, value]) => value === original[name]);
    assert.deepEqual(shared, []);
  });

  test('a promise is rejected as the result of apply', () => {
    assert.throws(() => assertSynchronous(runInNewContext('Promise.resolve()'), 'it was applied'), TypeError);
  });
});
