import assert from 'node:assert/strict';
import { createServer } from 'node:http';
import { test } from 'node:test';
import { RecordingHandler } from '../../../../testing/src/conformance/network-handler.ts';
import { RecordingEvents } from '../../../../testing/src/conformance/network-world.ts';
import { encodeLocalIdentity } from '../../../src/codec/envelope-bytes.ts';
import { encodeIntroduction } from '../../../src/codec/introduction-bytes.ts';
import { encodeFrame } from '../../../src/codec/peer-frame.ts';
import { HttpNetwork } from '../../../src/network/http/http-network.ts';
import { closeServer, listen } from './http-world.ts';

test('a node of the release before is not asked what it would take for damage', async (t) => {
  const node = new RecordingHandler(2);
  const older = createServer((_request, response) => {
    response.writeHead(200, { 'x-zlayer-protocol': '1-1' }).end(encodeIntroduction(node.introduce(), 1));
  });
  const received: Buffer[] = [];
  older.on('upgrade', (_request, socket) => {
    const agreed = 'upgrade: zlayer-consensus\r\nconnection: Upgrade\r\nx-zlayer-protocol: 1-1';
    socket.write(`HTTP/1.1 101 Switching Protocols\r\n${agreed}\r\n\r\n`);
    const identity = encodeLocalIdentity(node.identity());
    socket.write(Buffer.concat(encodeFrame({ type: 'hello-ack', id: 0, body: [identity] })));
    socket.on('data', (bytes: Buffer) => received.push(bytes));
    socket.on('end', () => socket.destroy());
  });
  const addr = await listen(older);
  const network = new HttpNetwork();
  t.after(async () => {
    await network.close();
    await closeServer(older);
  });
  await network.open(new RecordingHandler(1));
  const connection = network.connect({ nodeId: 2, addr, instanceId: 'instance-2' }, new RecordingEvents());
  const asked = connection.request({ type: 'drain', timeoutMs: 1000 }, { signal: new AbortController().signal });
  await assert.rejects(asked, { code: 'PEER_REFUSED', reason: 'version', message: /an older release without this/ });
  assert.deepEqual(received, []);
});
