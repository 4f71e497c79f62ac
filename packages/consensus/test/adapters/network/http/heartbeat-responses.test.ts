import assert from 'node:assert/strict';
import { test } from 'node:test';
import { heartbeat, heartbeatReply, startPair } from '../../../../../testing/src/conformance/network/fixture.ts';
import { createHttpFixture } from './http-fixture.ts';

test('a round gets one response, and another only for a new loss, epoch or term', async (t) => {
  const fixture = await createHttpFixture();
  t.after(() => fixture.close());
  const { two, connection, events } = await startPair(fixture);
  connection.send(heartbeat(1));
  const { reply } = await two.handler.messages.first();
  let response = heartbeatReply(1);
  const distinct = [{}, { recoveryId: 71 }, { epoch: 72 }, { term: 73 }, { round: 74 }].map((change) => {
    response = { ...response, ...change };
    return response;
  });
  for (const each of distinct) {
    reply(each);
    reply({ ...each, verifiedIndex: each.verifiedIndex + 1 });
  }
  assert.deepEqual(await events.messages.reach(distinct.length), distinct);
});
