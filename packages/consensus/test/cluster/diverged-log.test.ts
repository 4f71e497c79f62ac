import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appendRequest, entriesOf } from '../support/core-kit.ts';
import { ScriptedPeers } from '../support/scripted-peers.ts';

test('reports LOG_DIVERGED and stops campaigning when a leader contradicts a committed entry', async () => {
  const peers = await new ScriptedPeers().lead();
  const { node, time } = peers;
  const { health } = node.runtime;
  const { env } = node.runtime;
  peers.receive(2, appendRequest(5, { entries: entriesOf([4]) }));
  await time.runTurns();
  const [reason] = health.read().reasons;
  assert.equal(reason?.code, 'LOG_DIVERGED');
  assert.match(reason?.message ?? '', /node 2 .*4:1.* 0:1 /);
  await time.advance(10 * env.config.electionTimeoutMaxMs);
  assert.equal(node.runtime.status.role, 'follower');
  assert.equal(node.runtime.status.term, 5);
});
