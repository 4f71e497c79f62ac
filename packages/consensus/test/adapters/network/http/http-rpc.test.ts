import assert from 'node:assert/strict';
import { describe, type TestContext, test } from 'node:test';
import { RecordingEvents } from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
import type { PeerConnection } from '../../../../src/base/ports/network.ts';
import { blankEntry, normalEntry } from '../../../../src/core/entry.ts';
import { COUNTER_MAX, logId } from '../../../../src/core/ids.ts';
import type { Message } from '../../../../src/core/message.ts';
import { serve } from './http-fixture.ts';

const MAX = COUNTER_MAX;

/** The replies of the test node: grants, rejections, higher terms and conflicts. */
function replyTo(message: Message): Message {
  switch (message.type) {
    case 'vote-request':
      return message.term === 1
        ? {
            type: 'vote-response',
            term: 9,
            granted: false,
            lastLogId: logId(8, MAX),
            clockMs: MAX,
            lostUpTo: null,
            clusterClockMs: 0,
          }
        : {
            type: 'vote-response',
            term: message.term,
            granted: true,
            lastLogId: logId(0, 0),
            clockMs: 0,
            lostUpTo: null,
            clusterClockMs: 0,
          };
    case 'append-request': {
      const success = message.prevLogId.index === 0;
      return {
        type: 'append-response',
        term: message.term === 1 ? 9 : message.term,
        epoch: message.epoch,
        round: message.round,
        prevIndex: message.prevLogId.index,
        success,
        matchIndex: success ? message.entries.length : 0,
        conflictHint: success ? null : logId(2, MAX),
        lastIndex: MAX,
        promiseMs: 1000,
      };
    }
    default:
      return message;
  }
}

const REQUESTS: readonly Message[] = [
  { type: 'vote-request', term: 1, lastLogId: logId(0, 0), transfer: false },
  { type: 'vote-request', term: MAX, lastLogId: logId(MAX, MAX), transfer: true },
  {
    type: 'append-request',
    term: 1,
    epoch: 0,
    round: 0,
    prevLogId: logId(0, 0),
    entries: [],
    commitIndex: 0,
  },
  {
    type: 'append-request',
    term: MAX,
    epoch: MAX,
    round: MAX,
    prevLogId: logId(0, 0),
    entries: [blankEntry(logId(1, 1), 5), normalEntry(logId(2, 2), 6, new Uint8Array(0))],
    commitIndex: MAX,
  },
  {
    type: 'append-request',
    term: 3,
    epoch: 2,
    round: 1,
    prevLogId: logId(2, MAX - 1),
    entries: [normalEntry(logId(3, MAX), 7, new Uint8Array([1]))],
    commitIndex: 4,
  },
];

interface Started {
  readonly connection: PeerConnection;
  readonly events: RecordingEvents;
}

async function start(t: TestContext): Promise<Started> {
  const handler = new RecordingHandler(2);
  handler.onMessage = ({ message, reply }) => reply(replyTo(message));
  const served = await serve(handler);
  const network = new HttpNetwork();
  await network.open(new RecordingHandler(1));
  t.after(async () => {
    await network.close();
    await served.close();
  });
  const events = new RecordingEvents();
  const connection = network.connect({ nodeId: 2, addr: served.addr, instanceId: 'instance-2' }, events);
  return { connection, events };
}

describe('remote calls', () => {
  test('give the same results as direct ones', async (t) => {
    const { connection, events } = await start(t);
    for (const [index, request] of REQUESTS.entries()) {
      connection.send(request);
      const responses = await events.messages.reach(index + 1);
      assert.deepEqual(responses[index], replyTo(request));
    }
  });
});
