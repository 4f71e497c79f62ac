import assert from 'node:assert/strict';
import dns from 'node:dns';
import { syncBuiltinESMExports } from 'node:module';
import { type LookupFunction, Socket } from 'node:net';
import { type TestContext, test } from 'node:test';
import { heartbeat, neverAborted } from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
import { withTuning } from '../../../../src/base/tuning.ts';
import { FakeTime } from '../../../support/fake-time.ts';
import { serve } from './http-fixture.ts';

test('shares one DNS lookup among connection attempts while the DNS server does not respond', async (t) => {
  const served = await serve(new RecordingHandler(2), { allowedHosts: ['node-2.example'] });
  const lookups: Parameters<LookupFunction>[] = [];
  const lookup = t.mock.method(dns, 'lookup', (...lookupArgs: Parameters<LookupFunction>) => lookups.push(lookupArgs));
  syncBuiltinESMExports();
  const time = new FakeTime({ immediates: 'real' });
  const network = new HttpNetwork({ clock: time, timers: time, connectTimeoutMs: 100 });
  t.after(async () => {
    lookup.mock.restore();
    syncBuiltinESMExports();
    await network.close();
    await served.close();
  });
  await network.open(new RecordingHandler(1));
  const addr = served.addr.replace('127.0.0.1', 'node-2.example');
  for (let tries = 1; tries <= 3; tries += 1) {
    const handshake = network.handshake(addr, { signal: neverAborted() });
    await time.timerSet();
    time.tick(100);
    await assert.rejects(handshake, { code: 'UNREACHABLE', message: /check the DNS server/ });
  }
  assert.equal(lookups.length, 1);
  const handshake = network.handshake(addr, { signal: neverAborted() });
  const answerAll = setInterval(() => {
    for (const [, , callback] of lookups.splice(0)) {
      callback(null, [{ address: '127.0.0.1', family: 4 }]);
    }
  }, 1);
  t.after(() => clearInterval(answerAll));
  assert.equal((await handshake).nodeId, 2);
});

test('gives each address of a host name a quarter of connectTimeoutMs', async (t) => {
  const served = await serve(new RecordingHandler(2), { allowedHosts: ['node-2.example'] });
  const network = new HttpNetwork({ connectTimeoutMs: 8000 });
  t.after(async () => {
    await network.close();
    await served.close();
  });
  await network.open(new RecordingHandler(1));
  const connect = t.mock.method(Socket.prototype, 'connect');
  await network.handshake(served.addr, { signal: neverAborted() });
  const [options] = [connect.mock.calls[0]?.arguments[0]].flat() as readonly unknown[];
  assert.equal((options as { autoSelectFamilyAttemptTimeout?: number }).autoSelectFamilyAttemptTimeout, 2000);
});

/** Returns a connection to a node under `name`. Lookups stay unanswered until `answer` is called. */
async function connectByName(t: TestContext, name: string) {
  const handler = new RecordingHandler(2);
  const served = await serve(handler, { allowedHosts: [name] });
  const lookups: Parameters<LookupFunction>[] = [];
  const lookup = t.mock.method(dns, 'lookup', (...lookupArgs: Parameters<LookupFunction>) => lookups.push(lookupArgs));
  syncBuiltinESMExports();
  const network = new HttpNetwork(
    withTuning({ connectTimeoutMs: 600_000, backoffMinMs: 600_000, backoffMaxMs: 600_000 }),
  );
  t.after(async () => {
    lookup.mock.restore();
    syncBuiltinESMExports();
    await network.close();
    await served.close();
  });
  await network.open(new RecordingHandler(1));
  const errors: Error[] = [];
  const peer = { nodeId: 2, instanceId: 'instance-2', addr: served.addr.replace('127.0.0.1', name) };
  const connection = network.connect(peer, {
    onMessage: () => undefined,
    onUnreachable: (error) => errors.push(error),
  });
  const answer = (address: string): void => {
    assert.equal(lookups.length, 1);
    lookups.pop()?.[2](null, [{ address, family: 4 }]);
  };
  const when = (condition: () => boolean) => t.waitFor(() => assert.ok(condition()), { timeout: 20_000, interval: 5 });
  return { connection, answer, errors, when, isConnected: () => handler.admitted.items.length > 0 };
}

test('resolves a name when it learns it, and uses that result while lookups are slow', async (t) => {
  const { connection, answer, when, isConnected } = await connectByName(t, 'resolved.example');
  answer('127.0.0.1');
  connection.send(heartbeat(1));
  await when(isConnected);
});

for (const formerAddress of ['refuses connections', 'drops packets']) {
  test(`connects as soon as a slow lookup returns a new address, if the former one ${formerAddress}`, async (t) => {
    const name = `${formerAddress.replace(' ', '-')}.example`;
    const { connection, answer, errors, when, isConnected } = await connectByName(t, name);
    answer('192.0.2.1');
    const { connect } = Socket.prototype;
    let wasTried = false;
    // Withholds the former address from the first socket, so that no packet leaves this machine.
    function connectOnce(this: Socket, args: [{ lookup: LookupFunction }]): Socket {
      const { lookup } = args[0];
      args[0].lookup = (host, options, callback) =>
        lookup(host, options, () => {
          wasTried = true;
          if (formerAddress === 'refuses connections') {
            callback(new Error('connection refused'), []);
          }
        });
      return Reflect.apply(connect, this, [args]);
    }
    t.mock.method(Socket.prototype, 'connect', connectOnce, { times: 1 });
    connection.send(heartbeat(1));
    await when(() => (formerAddress === 'drops packets' ? wasTried : errors.length > 0));
    connection.send(heartbeat(2));
    answer('127.0.0.1');
    await when(isConnected);
  });
}
