import assert from 'node:assert/strict';
import dns from 'node:dns';
import { syncBuiltinESMExports } from 'node:module';
import { type LookupFunction, Socket } from 'node:net';
import { test } from 'node:test';
import { neverAborted } from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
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
