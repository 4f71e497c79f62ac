import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import {
  append,
  heartbeat,
  neverAborted,
  RecordingEvents,
  URGENT_REQUEST,
} from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { FaultHub, type FaultHubOptions } from '../../../../../testing/src/fault-hub/fault-hub.ts';
import type { MemNetwork } from '../../../../src/adapters/network/memory/mem-hub.ts';
import { MemHub } from '../../../../src/adapters/network/memory/mem-hub.ts';
import { ConfigError, ConsensusError } from '../../../../src/base/errors.ts';
import type { Random } from '../../../../src/base/ports/clock.ts';
import type { PeerConnection } from '../../../../src/base/ports/network.ts';
import { FakeTime } from '../../../support/fake-time.ts';

const READ_INDEX = URGENT_REQUEST;

/** Returns the given numbers in a cycle. */
function fixedRandom(...numbers: readonly number[]): Random {
  let calls = 0;
  return {
    next(): number {
      calls += 1;
      return numbers[(calls - 1) % numbers.length] ?? 0;
    },
    uniqueId: () => `id-${calls}`,
  };
}

interface Pair {
  readonly hub: FaultHub;
  readonly one: RecordingHandler;
  readonly two: RecordingHandler;
  readonly twoNetwork: MemNetwork;
  readonly oneNetwork: MemNetwork;
  readonly connection: PeerConnection;
  readonly events: RecordingEvents;
}

async function startPair(options: FaultHubOptions = {}): Promise<Pair> {
  const hub = new FaultHub(options);
  const [one, two] = [new RecordingHandler(1), new RecordingHandler(2)];
  two.onMessage = ({ message, reply }) => reply(message);
  const [oneNetwork, twoNetwork] = [hub.network('n1:1'), hub.network('n2:1')];
  await oneNetwork.open(one);
  await twoNetwork.open(two);
  const events = new RecordingEvents();
  const connection = oneNetwork.connect({ nodeId: 2, addr: 'n2:1', instanceId: 'instance-2' }, events);
  return { hub, one, two, oneNetwork, twoNetwork, connection, events };
}

function rounds(items: readonly { readonly message: object }[]): readonly unknown[] {
  return items.map(({ message }) => ('round' in message ? message.round : null));
}

describe('MemHub without faults', () => {
  test('delivers a message and its reply synchronously, by reference', async () => {
    const { two, connection, events } = await startPair();
    const message = append(1, 2, 10);
    connection.send(message);
    assert.equal(two.messages.items[0]?.message, message);
    assert.equal(events.messages.items[0], message);
  });

  test('admits a connection once, and again after the peer restarts', async () => {
    const { hub, two, twoNetwork, connection, events } = await startPair();
    connection.send(heartbeat(1));
    connection.send(heartbeat(2));
    assert.equal(two.admitted.items.length, 1);
    await twoNetwork.close();
    connection.send(heartbeat(3));
    assert.equal(events.unreachable.items.length, 1);
    const restarted = new RecordingHandler(2);
    await hub.network('n2:1').open(restarted);
    connection.send(heartbeat(4));
    assert.equal(restarted.admitted.items.length, 1);
    assert.deepEqual(rounds(restarted.messages.items), [4]);
  });

  test('rejects two open networks with the same address', async () => {
    const { hub } = await startPair();
    await assert.rejects(hub.network('n1:1').open(new RecordingHandler(3)), ConfigError);
  });

  test('throws a TypeError when a network is used before open', () => {
    const network = new MemHub().network('a');
    assert.throws(
      () => network.connect({ nodeId: 1, addr: 'b', instanceId: 'instance-1' }, new RecordingEvents()),
      TypeError,
    );
  });
});

describe('MemHub faults', () => {
  test('isolate stops both directions and is reported; heal ends it', async () => {
    const { hub, one, two, twoNetwork, connection, events } = await startPair();
    hub.isolate('n2:1');
    connection.send(heartbeat(1));
    const backEvents = new RecordingEvents();
    twoNetwork.connect({ nodeId: 1, addr: 'n1:1', instanceId: 'instance-1' }, backEvents).send(heartbeat(2));
    assert.equal(two.messages.items.length + one.messages.items.length, 0);
    assert.equal(events.unreachable.items.length, 1);
    assert.equal(backEvents.unreachable.items.length, 1);
    hub.heal();
    connection.send(heartbeat(3));
    assert.deepEqual(rounds(two.messages.items), [3]);
    assert.equal(events.messages.items.length, 1);
  });

  test('a one-way cut lets the other direction through', async () => {
    const { hub, two, connection, events } = await startPair();
    hub.cut('n2:1', 'n1:1', { oneWay: true });
    connection.send(heartbeat(1));
    assert.equal(two.messages.items.length, 1);
    assert.equal(events.messages.items.length, 0, 'the reply is lost');
    assert.equal(events.unreachable.items.length, 0, 'a lost reply looks like a slow one');
    const call = connection.request(READ_INDEX, { signal: neverAborted() });
    const { respond } = await two.requests.first();
    respond(Uint8Array.of(7));
    await assert.rejects(call, (error) => ConsensusError.is(error) && error.code === 'INDETERMINATE');
    hub.heal('n1:1');
    connection.send(heartbeat(2));
    assert.equal(events.messages.items.length, 1);
  });

  test('a cut in the forward direction makes a request unreachable', async () => {
    const { hub, connection } = await startPair();
    hub.cut('n1:1', 'n2:1');
    const call = connection.request(READ_INDEX, { signal: neverAborted() });
    await assert.rejects(call, (error) => ConsensusError.is(error) && error.code === 'UNREACHABLE');
  });

  test('a hanging node receives its queued packets when it is healed', async () => {
    const { hub, two, connection, events } = await startPair({ maxQueueBytes: 10_000 });
    hub.hang('n2:1');
    assert.equal(connection.send(append(1, 1, 8000)), true);
    assert.equal(connection.send(append(2, 1, 8000)), false);
    const call = connection.request(READ_INDEX, { signal: neverAborted() });
    assert.equal(two.messages.items.length, 0);
    hub.heal('n2:1');
    assert.deepEqual(rounds(two.messages.items), [1]);
    assert.equal(events.unreachable.items.length, 0);
    const { respond } = await two.requests.first();
    respond(Uint8Array.of(7));
    assert.equal((await call).type, 'ok');
  });

  test('delays keep the order unless keepOrder is false', async () => {
    for (const keepOrder of [true, false]) {
      const timers = new FakeTime();
      const { hub, two, connection } = await startPair({ timers, random: fixedRandom(0.9, 0.1) });
      hub.delay({ minMs: 10, maxMs: 20, keepOrder });
      connection.send(heartbeat(1));
      connection.send(heartbeat(2));
      assert.equal(two.messages.items.length, 0);
      timers.tick(1000);
      assert.deepEqual(rounds(two.messages.items), keepOrder ? [1, 2] : [2, 1]);
    }
  });

  test('drops and duplicates follow the random source', async () => {
    const { hub, two, connection, events } = await startPair({ random: fixedRandom(0.5, 0.05) });
    two.onMessage = null;
    hub.drop(0.1);
    for (const round of [1, 2, 3, 4]) {
      connection.send(heartbeat(round));
    }
    assert.deepEqual(rounds(two.messages.items), [1, 3]);
    hub.drop(0);
    hub.duplicate(0.1);
    connection.send(heartbeat(5));
    connection.send(heartbeat(6));
    assert.deepEqual(rounds(two.messages.items), [1, 3, 5, 6, 6]);
    assert.equal(events.unreachable.items.length, 0);
  });

  test('a filter sees messages and replies with their envelopes', async () => {
    const { hub, two, connection, events } = await startPair();
    const seen: string[] = [];
    hub.filter((envelope, message) => {
      seen.push(`${envelope.from}>${envelope.to} ${message.type}`);
      return message.type === 'heartbeat-request' && message.round === 2 ? 'drop' : 'deliver';
    });
    connection.send(heartbeat(1));
    connection.send(heartbeat(2));
    assert.deepEqual(seen, ['1>2 heartbeat-request', '2>1 heartbeat-request', '1>2 heartbeat-request']);
    assert.deepEqual(rounds(two.messages.items), [1]);
    hub.filter(() => 'unreachable');
    connection.send(heartbeat(3));
    assert.equal(events.unreachable.items.length, 1);
    assert.equal(two.messages.items.length, 1);
  });

  test('a fault throws if the hub lacks the timers or randomness that it needs', () => {
    const hub = new FaultHub();
    assert.throws(() => hub.delay({ minMs: 1, maxMs: 2 }), /pass \{ timers \}/);
    assert.throws(() => hub.drop(0.5), /pass \{ random \}/);
    assert.throws(() => hub.duplicate(0.5), /pass \{ random \}/);
  });
});
