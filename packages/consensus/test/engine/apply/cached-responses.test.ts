import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../../../../testing/src/seeded-random.ts';
import { msgpackCodec } from '../../../src/data/msgpack-codec.ts';
import { EncodedResponse } from '../../../src/engine/apply/result-codec.ts';
import {
  decodeCachedResponse,
  EVICTED,
  encodeCachedResponse,
  ResponseWindow,
} from '../../../src/engine/apply/session-responses.ts';

test('behaves like a Map while the window of request numbers advances', () => {
  const random = new SeededRandom(1);
  const responses = new ResponseWindow(0);
  const expected = new Map<number, number>();
  let newest = 0;
  for (let round = 0; round < 3000; round += 1) {
    const from = responses.acknowledgedUpTo;
    if (random.chance(0.2)) {
      const dropped: (readonly [number, unknown])[] = [];
      const upTo = random.integer(from, newest);
      responses.acknowledgeUpTo(upTo, (number, answer) => dropped.push([number, answer]));
      const gone = [...expected].filter(([number]) => number <= upTo).sort(([a], [b]) => a - b);
      assert.deepEqual(dropped, gone);
      gone.map(([number]) => expected.delete(number));
    } else {
      // Some numbers are far ahead, as when many requests are in flight, and some arrive late.
      const number = random.integer(from + 1, from + (random.chance(0.01) ? 4096 : 40));
      responses.set(number, round);
      expected.set(number, round);
      newest = Math.max(newest, number);
    }
    assert.equal(responses.newest, newest);
    for (const number of [from, from + 1, newest, newest + 1, from + random.below(5000)]) {
      assert.deepEqual([responses.has(number), responses.get(number)], [expected.has(number), expected.get(number)]);
    }
  }
  assert.deepEqual(
    [...responses.copy()],
    [...expected].sort(([a], [b]) => a - b),
  );
});

test('a primitive response that the codec cannot encode or decode is restored as missing', () => {
  const codec = {
    ...msgpackCodec(),
    encodeResponse: (response: unknown) => Buffer.from(JSON.stringify(response) ?? ''),
    decodeResponse: (bytes: Uint8Array) => JSON.parse(Buffer.from(bytes).toString()),
  };
  const [text, unencodable, undecodable] = ['done', 1n, undefined].map((response) =>
    decodeCachedResponse(codec, encodeCachedResponse(codec, response)),
  );
  assert.equal(text, 'done');
  assert.equal(unencodable, EVICTED);
  assert.ok(undecodable instanceof EncodedResponse && undecodable.bytes === null);
});
