import assert from 'node:assert/strict';
import { test } from 'node:test';
import { heartbeat, heartbeatReply, RecordingEvents } from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
import { withTuning } from '../../../../src/base/tuning.ts';
import { FakeTime } from '../../../support/fake-time.ts';
import { reserveAddr, serve } from './http-fixture.ts';

test('doubles the backoff up to its limit, randomizes its upper half, and resets it after a success', async (t) => {
  const time = new FakeTime({ immediates: 'real' });
  const setTimer = t.mock.method(time, 'setTimer');
  let drawn = 1;
  const random = { next: () => drawn };
  const network = new HttpNetwork(
    withTuning({ backoffMinMs: 100, backoffMaxMs: 1000, clock: time, timers: time, random }),
  );
  t.after(async () => await network.close());
  await network.open(new RecordingHandler(1));
  const addr = await reserveAddr();
  const events = new RecordingEvents();
  const connection = network.connect({ nodeId: 2, addr, instanceId: 'instance-2' }, events);
  const pauses: number[] = [];
  const waitOutFailure = async (): Promise<void> => {
    await events.unreachable.reach(pauses.length + 1);
    const pauseMs = setTimer.mock.calls.at(-1)?.arguments[0] ?? 0;
    pauses.push(pauseMs);
    time.tick(pauseMs);
  };
  for (drawn of [1, 1, 1, 1, 1, 1, 0]) {
    connection.send(heartbeat(1));
    await waitOutFailure();
  }
  assert.deepEqual(pauses, [100, 200, 400, 800, 1000, 1000, 500]);

  const handler = new RecordingHandler(2);
  handler.onMessage = ({ reply }) => reply(heartbeatReply(2));
  const served = await serve(handler, { port: Number(addr.split(':')[1]) });
  drawn = 1;
  connection.send(heartbeat(2));
  await events.messages.first();
  await served.close();
  await waitOutFailure();
  assert.equal(pauses.at(-1), 100, 'the first success resets the backoff');
});
