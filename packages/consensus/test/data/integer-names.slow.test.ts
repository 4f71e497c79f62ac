import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { ValueCodec } from '../../src/data/msgpack-codec.ts';
import { ValueReader } from '../../src/data/value-reader.ts';
import { openMap, put, restore, take } from '../adapters/storage/memory/mem-state-support.ts';

const codec = new ValueCodec('value');

/** Returns an object with a prototype, and one without. */
function objectsWith(names: readonly (number | string)[]): readonly object[] {
  const fields = Object.fromEntries(names.map((name, position) => [name, position]));
  return [fields, Object.assign(Object.create(null), fields)];
}

test('fields with integer names keep their values and their order', () => {
  const dense = Array.from({ length: 10_000 }, (_, index) => 100 + index);
  for (const names of [[1000], ['b', 1000, 'a', 3], [8191, 8192, 8193, '1e3', '0100', '99.5', '-1', ''], dense]) {
    const objects = objectsWith(names);
    const decoded = codec.decode(codec.encode(objects));
    assert.deepEqual(decoded, objects);
    assert.equal(JSON.stringify(decoded), JSON.stringify(objects));
  }
});

test('objects with sparse integer names take less than 100 times their bytes', () => {
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc');
  const usedBytes = (): number => {
    collect();
    return process.memoryUsage().heapUsed;
  };
  const retained: unknown[] = [];
  for (const object of [[1000], [0, 1000], [1000, 2000, 3000]].flatMap(objectsWith)) {
    const [bytes, beforeBytes] = [codec.encode(object), usedBytes()];
    const copies = Array.from({ length: 5000 }, () => codec.decode(bytes));
    retained.push(copies);
    const factor = (usedBytes() - beforeBytes) / copies.length / bytes.byteLength;
    assert.ok(factor < 100, `${JSON.stringify(object)} takes ${factor} times its bytes`);
  }
});

// Deleting a field can make V8 convert the whole object, so the deletions determine the time that decoding takes.
test('a large object with sparse integer names causes at most 512 deletions, also in a snapshot', async (t) => {
  const [object] = objectsWith(Array.from({ length: 1000 }, (_, index) => 7000 + index));
  const large = Object.fromEntries(Object.keys(Object(object)).map((name) => [name, 'x'.repeat(1000)]));
  const machine = await openMap();
  await machine.apply([put(1, 'key', large)]);
  const { snapshot, chunks } = await take(machine);
  const deleteProperty = t.mock.fn(Reflect.deleteProperty);
  const setField = Reflect.get(ValueReader.prototype, 'setField');
  t.mock.method(
    Object(ValueReader.prototype),
    'setField',
    function (this: unknown, target: object, ...rest: unknown[]) {
      Reflect.apply(setField, this, [new Proxy(target, { deleteProperty }), ...rest]);
    },
  );
  assert.deepEqual(codec.decode(codec.encode(object)), object);
  assert.equal(deleteProperty.mock.callCount(), 512);
  deleteProperty.mock.resetCalls();
  await restore(machine, snapshot, chunks);
  assert.equal(deleteProperty.mock.callCount(), 512);
});
