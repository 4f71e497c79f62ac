import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Outbox } from '../src/rpc/outbox.ts';
import { BINARY, encodeInSteps, type Format, JSON_TEXT } from '../src/wire/encode-in-steps.ts';
import { toJson } from '../src/wire/json.ts';
import { methodsOf } from '../src/wire/schema.ts';

const { response: codec } = methodsOf('etcdserverpb.KV').get('Txn') ?? assert.fail();
const kvs = Array.from({ length: 2500 }, (_, index) => ({ key: Buffer.from(`${index}`), version: index }));
const LARGE = {
  header: { revision: 3 },
  responses: [
    { responsePut: {} },
    { responseRange: { kvs, count: 2500 } },
    { responseTxn: { responses: [{ responseDeleteRange: { prevKvs: kvs } }] } },
    { responseRange: { kvs: [] } },
  ],
};

test('encodes a large message in slices, with the same result in both formats', async (t) => {
  const elements = t.mock.fn(BINARY.elements);
  const format: Format<Buffer> = { ...BINARY, elements };
  assert.deepEqual(codec.decode(await encodeInSteps(format, codec.type, LARGE)), codec.decode(codec.encode(LARGE)));
  assert.deepEqual(
    elements.mock.calls.map((call) => call.arguments[2].length),
    [1000, 1000, 500, 1000, 1000, 500],
  );
  assert.deepEqual(JSON.parse(await encodeInSteps(JSON_TEXT, codec.type, LARGE)), toJson(codec, LARGE));
});

test('lets neither a small message nor the end of a call overtake a large message', async () => {
  const written: unknown[] = [];
  const write = (json: string): void => void written.push(JSON.parse(json).header.revision);
  const outbox = new Outbox({ format: JSON_TEXT, type: codec.type, write, fail: assert.ifError });
  outbox.send(LARGE);
  outbox.send({ header: { revision: 4 } });
  outbox.enqueue(() => void written.push('end'));
  await outbox.whenEmpty;
  assert.deepEqual([written, outbox.whenEmpty], [['3', '4', 'end'], null]);
});
