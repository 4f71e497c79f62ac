import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RecordingHandler } from '../../../../testing/src/conformance/network-handler.ts';
import { append, RecordingEvents } from '../../../../testing/src/conformance/network-world.ts';
import { FRAME_TYPES, FrameReader } from '../../../src/codec/peer-frame.ts';
import { HttpNetwork } from '../../../src/network/http/http-network.ts';
import { serve } from './http-world.ts';

test('entries travel in a frame whose checksum does not cover them a second time', async (t) => {
  const handler = new RecordingHandler(2);
  const served = await serve(handler);
  const network = new HttpNetwork();
  t.after(async () => {
    await network.close();
    await served.close();
  });
  await network.open(new RecordingHandler(1));
  const connection = network.connect({ nodeId: 2, addr: served.addr, instanceId: 'instance-2' }, new RecordingEvents());
  connection.send(append(1, 3, 200));
  await handler.messages.first();
  const added = t.mock.method(FrameReader.prototype, 'add');
  connection.send(append(2, 3, 200));
  await handler.messages.reach(2);
  const frame = added.mock.calls.map((call) => call.arguments[0]).find((chunk) => chunk[2] === FRAME_TYPES.message);
  assert.equal(frame?.[3], 1);
});
