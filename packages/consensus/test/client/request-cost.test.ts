/** A node refuses a client's request that stands for far more than its bytes. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { clientId } from '../../src/base/ports/network.ts';
import { decodeReply, encodeRequest } from '../../src/codec/rpc/methods.ts';
import { checkExpansion } from '../../src/data/check-expansion.ts';
import { msgpackCodec } from '../../src/data/msgpack-codec.ts';
import { startVirtualCluster } from './virtual-cluster.ts';

const REFUSED = { code: 'SERIALIZATION', message: /^the request was not applied/ };
const { encodeRequest: encode } = msgpackCodec();

const numbers = (length: number): number[] => Array.from({ length }, (_, index) => index);

const cyclic: unknown[] = [];
cyclic.push(cyclic);
const EXPANDING = {
  holes: new Array(5000),
  references: Array.from({ length: 16 }).reduce((inner) => [inner, inner], []),
  'references to holes': new Array(100).fill(new Array(100).fill(new Array(100))),
  'a cycle': cyclic,
  'comparisons of keys': new Set(numbers(2030).map(BigInt)),
};

/** Safe: the state machine stores any value. */
const setTo = (value: unknown) => ({ key: 'a', value }) as never;

for (const [name, value] of Object.entries(EXPANDING)) {
  test(`a request that expands by ${name} fails alone, and only for a client`, async (t) => {
    const { cluster, client, run } = await startVirtualCluster(t, [2]);
    const roleOf = t.mock.fn(() => 'read' as const);
    for (const id of cluster.ids) {
      cluster.node(id).onCall(() => 'called', { roleOf });
      cluster.node(id).onQuery(() => 'read');
    }
    const session = client.session();
    const firstOf = (query: unknown) => client.watchQuery(query)[Symbol.asyncIterator]().next();
    await run(session.propose(setTo(0)));
    const { lastLogIndex } = cluster.node(1).metrics();
    const refused = [session.propose(setTo(value)), client.query(value), client.call(value), firstOf(value)];
    const served = Promise.all([client.query(1), firstOf(1), session.propose(setTo(1))]);
    await run(Promise.all(refused.map((call) => assert.rejects(call, REFUSED))));
    const [read, watched] = await run(served);
    assert.deepEqual([read, watched.value, roleOf.mock.callCount()], ['read', 'read', 0]);
    await run(session.propose(setTo(2)));
    assert.equal(cluster.node(1).metrics().lastLogIndex, lastLogIndex + 2);

    await run(cluster.node(2).propose(setTo(value)));
    assert.equal(await run(cluster.node(2).call(value)), 'called');
  });
}

test('accepts holes and references up to their limits', () => {
  const sizeBytes = encode(new Array(1000)).byteLength;
  checkExpansion(encode(new Array(1024 + sizeBytes)));
  assert.throws(() => checkExpansion(encode(new Array(1025 + sizeBytes))), REFUSED);
  const shared = new Uint8Array(100_000);
  checkExpansion(encode(new Array(256).fill(shared)));
  assert.throws(() => checkExpansion(encode(new Array(270).fill(shared))), REFUSED);
});

const TOO_MANY_KEYS = { ...REFUSED, message: /not applied: .* too many keys .* send an array/ };
const longName = (index: number): string => String(index).padEnd(8200, 'x');

const COUNTED_KEYS: readonly (readonly [string, number, (index: number) => unknown])[] = [
  ['integers', 10_000, Number],
  ['fractions', 10_000, (index) => index + 0.5],
  ['strings of digits', 5000, String],
  ['strings with a lone surrogate', 5000, (index) => `${index}\ud800`],
  ['bigints', 2000, BigInt],
  ['long strings', 500, longName],
];

for (const [name, limit, keyOf] of COUNTED_KEYS) {
  test(`limits a Set or Map to about ${limit} ${name} as keys, but not as values or in an array`, () => {
    const keys = numbers(1.4 * limit).map(keyOf);
    const entries = keys.map((key) => [key, 0] as const);
    checkExpansion(encode(new Set(keys.slice(0, limit))));
    checkExpansion(encode(new Map(entries.slice(0, limit))));
    assert.throws(() => checkExpansion(encode(new Set(keys))), TOO_MANY_KEYS);
    assert.throws(() => checkExpansion(encode(new Map(entries))), TOO_MANY_KEYS);
    checkExpansion(encode(entries));
    checkExpansion(encode(new Map(keys.map((value, index) => [`key${index}`, value]))));
  });
}

test('shares the limit on keys among the collections and objects of a request', () => {
  assert.throws(() => checkExpansion(encode([new Set(numbers(8000)), new Set(numbers(8000))])), TOO_MANY_KEYS);
  for (const prototype of [Object.prototype, null]) {
    const objects = numbers(700).map((index) => Object.setPrototypeOf({ [longName(index)]: 0 }, prototype));
    assert.throws(() => checkExpansion(encode(objects)), TOO_MANY_KEYS);
  }
});

test('accepts large collections of names and objects, and many small ones of numbers', () => {
  const many = numbers(15_000);
  checkExpansion(encode(new Set(many.flatMap((id) => [`${id}a`, `${id}`.padStart(40, '0'), { id }, new Date(id)]))));
  checkExpansion(encode({ ...many }));
  const small = many.slice(-300);
  checkExpansion(encode([new Set(numbers(10_000)), ...numbers(100).map(() => new Set(small))]));
});

test('a node limits the size of the requests of monitors, and of watched queries', async (t) => {
  const { cluster, run } = await startVirtualCluster(t);
  const { inbound, shutdownSignal: signal } = cluster.node(1).raft;
  const statusOf = (sizeBytes: number): Promise<Uint8Array> => {
    const body = Buffer.from('....{}'.padEnd(sizeBytes));
    body.writeUInt32LE(sizeBytes - 4);
    return run(inbound.request(clientId(0), { ...encodeRequest('status', {}, 1000), body }, { signal }));
  };
  await statusOf(1024);
  await assert.rejects(statusOf(1025), { ...REFUSED, code: 'PROTOCOL' });
  const poll = encodeRequest('watchQueries', { queries: [{ payload: encode('x'.repeat(16_384)), tag: null }] }, 1000);
  const { result } = decodeReply('watchQueries', await run(inbound.request(clientId(0), poll, { signal })));
  assert.equal(result.updates[0]?.failure?.code, 'PAYLOAD_TOO_LARGE');
});
