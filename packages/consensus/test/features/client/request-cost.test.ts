/** A node refuses a client's request that stands for far more than its bytes. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { clientId } from '../../../src/base/ports/network.ts';
import { decodeReply, encodeRequest } from '../../../src/codec/rpc/methods.ts';
import { checkExpansion } from '../../../src/codec/value/check-expansion.ts';
import { msgpackCodec } from '../../../src/codec/value/msgpack-codec.ts';
import { startVirtualCluster } from './virtual-cluster.ts';

const REFUSED = { code: 'SERIALIZATION', message: /^the request was not applied/ };
const { encodeRequest: encode } = msgpackCodec();

const cyclic: unknown[] = [];
cyclic.push(cyclic);
const EXPANDING = {
  holes: new Array(5000),
  references: Array.from({ length: 16 }).reduce((inner) => [inner, inner], []),
  'references to holes': new Array(100).fill(new Array(100).fill(new Array(100))),
  'a cycle': cyclic,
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
