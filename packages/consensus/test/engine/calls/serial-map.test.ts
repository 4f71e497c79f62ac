import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fc } from '../../../../../test/support/fast-check.ts';
import { SerialMap } from '../../../src/engine/calls/serial-map.ts';

test('behaves like a Map, also for keys that share a slot and while it grows', async () => {
  const keys = fc.tuple(fc.nat(20), fc.constantFrom(0, 2048, 4096, 2 ** 40)).map(([low, high]) => low + high);
  const property = fc.property(fc.array(fc.tuple(keys, fc.boolean()), { minLength: 80 }), (steps) => {
    const [map, model] = [new SerialMap<object>(), new Map<number, object>()];
    for (const step of steps) {
      const [key, isSet] = step;
      assert.equal(isSet ? map.set(key, step) : map.take(key), model.get(key));
      if (isSet) {
        model.set(key, step);
      } else {
        model.delete(key);
      }
      assert.deepEqual(
        map.values(),
        [...model].sort(([a], [b]) => a - b).map(([, value]) => value),
      );
    }
  });
  await fc.assert(property);
});
