import assert from 'node:assert/strict';
import dns from 'node:dns';
import { syncBuiltinESMExports } from 'node:module';
import { type LookupFunction, Socket } from 'node:net';
import { test } from 'node:test';
import { RecordingHandler } from '../../../../testing/src/conformance/network-handler.ts';
import { neverAborted } from '../../../../testing/src/conformance/network-world.ts';
import { HttpNetwork } from '../../../src/network/http/http-network.ts';
import { serve } from './http-world.ts';
import { ManualTime } from './manual-time.ts';

test('tries to reach a peer do not pile up at a DNS server that is silent', async (t) => {
  const served = await serve(new RecordingHandler(2));
  const questions: Parameters<LookupFunction>[] = [];
  const lookup = t.mock.method(dns, 'lookup', (...question: Parameters<LookupFunction>) => questions.push(question));
  syncBuiltinESMExports();
  const time = new ManualTime();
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
    const greeted = network.handshake(addr, { signal: neverAborted() });
    await time.timerSet();
    time.advance(100);
    await assert.rejects(greeted, { code: 'UNREACHABLE', message: /check the DNS server/ });
  }
  assert.equal(questions.length, 1);
  const greeted = network.handshake(addr, { signal: neverAborted() });
  const answerAll = setInterval(() => {
    for (const [, , onAnswer] of questions.splice(0)) {
      onAnswer(null, [{ address: '127.0.0.1', family: 4 }]);
    }
  }, 1);
  t.after(() => clearInterval(answerAll));
  assert.equal((await greeted).nodeId, 2);
});

test('each address of a name has a fair part of connectTimeoutMs, however far away the peer is', async (t) => {
  const served = await serve(new RecordingHandler(2));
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
