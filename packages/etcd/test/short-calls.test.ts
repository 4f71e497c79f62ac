import assert from 'node:assert/strict';
import { EventEmitter } from 'node:events';
import { test } from 'node:test';
import { ShortCalls } from '../src/grpc/grpc-server.ts';
import { methodsOf } from '../src/wire/schema.ts';

test('waits at shutdown for Unlock and Resign, but not for Lock and Campaign', () => {
  const methods = [...methodsOf('v3lockpb.Lock'), ...methodsOf('v3electionpb.Election')];
  const waitedFor = methods.filter(([, description]) => {
    const reply = new EventEmitter();
    new ShortCalls().add(description, reply);
    return reply.listenerCount('close') > 0;
  });
  assert.deepEqual(waitedFor.map(([name]) => name).sort(), ['Leader', 'Proclaim', 'Resign', 'Unlock']);
});
