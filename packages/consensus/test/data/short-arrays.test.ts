import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { ValueCodec } from '../../src/data/msgpack-codec.ts';

const codec = new ValueCodec('value');

test('decoded arrays of the same length are independent, and may contain themselves', () => {
  for (let length = 0; length <= 18; length += 1) {
    const cyclic: unknown[] = [];
    const arrays = [cyclic, -0, Number.NaN, undefined].map((item) => Array.from({ length }, () => item));
    cyclic.push(cyclic, arrays);
    assert.deepEqual(codec.decode(codec.encode(arrays)), arrays);
  }
});

test('a decoded pair takes less memory than 17 items', () => {
  setFlagsFromString('--expose-gc');
  const usedBytes = (): number => {
    runInNewContext('gc()');
    return process.memoryUsage().heapUsed;
  };
  const [bytes, beforeBytes] = [codec.encode([1, 2]), usedBytes()];
  const pairs = Array.from({ length: 100_000 }, () => codec.decode(bytes));
  assert.ok((usedBytes() - beforeBytes) / pairs.length < 17 * 8);
});
