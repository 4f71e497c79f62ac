import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NodeSelector } from '../../src/client/node-selector.ts';
import { FakeTime } from '../support/fake-time.ts';

const SILENT = { isUnreachable: true, leader: null };
const WITHOUT_LEADER = { isUnreachable: false, leader: null };

test('avoids an unreachable node while the others may be electing a leader', async () => {
  const time = new FakeTime();
  const nodes = new NodeSelector(time, ['a', 'b', 'c']);
  nodes.onResponse('a', null);
  nodes.onFailure('a', SILENT);
  const called: string[] = [];
  for (let tries = 0; tries < 10; tries += 1) {
    const { address, inMs } = nodes.next();
    await time.advance(inMs);
    nodes.onFailure(address, WITHOUT_LEADER);
    called.push(address);
  }
  assert.deepEqual(new Set(called), new Set(['b', 'c']));
  await time.advance(3000);
  nodes.onFailure('b', WITHOUT_LEADER);
  nodes.onFailure('c', WITHOUT_LEADER);
  assert.deepEqual(nodes.next(), { address: 'a', inMs: 0 });
});

test('retries the only node after a short backoff, even if it was unreachable', () => {
  const nodes = new NodeSelector(new FakeTime(), ['a']);
  nodes.onFailure('a', SILENT);
  assert.deepEqual(nodes.next(), { address: 'a', inMs: 100 });
});

test('gives calls to a learned address only while it responds', async () => {
  const time = new FakeTime();
  const nodes = new NodeSelector(time, ['proxy']);
  nodes.onProbe('proxy', true);
  nodes.setMembers(['a', 'b']);
  assert.deepEqual([nodes.takeProbes(false), nodes.takeProbes(false)], [['a', 'b'], []]);
  nodes.onResponse('proxy', 'a');
  assert.equal(nodes.next().address, 'proxy');
  nodes.onFailure('proxy', SILENT);
  assert.deepEqual(nodes.next(), { address: 'proxy', inMs: 100 });
  nodes.onProbe('a', true);
  assert.deepEqual(nodes.next(), { address: 'a', inMs: 0 });
  nodes.onFailure('a', SILENT);
  await time.advance(60_000);
  nodes.onResponse('proxy', 'a');
  assert.deepEqual([nodes.next().address, nodes.takeProbes(false)], ['proxy', ['a']]);
});
