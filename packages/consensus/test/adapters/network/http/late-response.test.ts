import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  neverAborted,
  startNode,
  startPair,
  URGENT_REQUEST,
} from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { createHttpFixture } from './http-fixture.ts';

for (const earlier of ['connection', 'process']) {
  test(`the response to a request of an earlier ${earlier} does not complete one with the same ID`, async (t) => {
    const fixture = await createHttpFixture();
    t.after(() => fixture.close());
    const { one, two, events, connection } = await startPair(fixture);
    // The earlier stream stays open, as it does for the peer of a machine that has lost power.
    const earlierCall = connection.request(URGENT_REQUEST, { signal: neverAborted() });
    await two.handler.requests.first();
    const { network } = earlier === 'process' ? await startNode(fixture, new RecordingHandler(1)) : one;
    const current = network.connect({ nodeId: 2, addr: two.addr, instanceId: 'instance-2' }, events);
    const currentCall = current.request(URGENT_REQUEST, { signal: neverAborted() });
    const requests = await two.handler.requests.reach(2);
    requests[0]?.respond(Uint8Array.of(1));
    await earlierCall;
    requests[1]?.respond(Uint8Array.of(2));
    const response = await currentCall;
    assert.deepEqual(response.type === 'ok' && [...response.body], [2]);
  });
}
