/** The life of a replica, and what it saves. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nextVerdict, TRUSTED, UNREADABLE } from '../../consensus/src/base/verdict.ts';
import { NoReplicaError } from '../src/replicas/errors.ts';
import { type Occasion, type SaveFacts, whatToSave } from '../src/replicas/saving.ts';
import { Slots } from '../src/replicas/slots.ts';
import { start } from './support/releases.ts';

test('a hibernating group has no slot', async () => {
  const { hosts, write, asleep } = await start();
  const slotCounts = (): number[] => hosts.running.map(({ parts }) => [...parts.replicas.slots.groups()].length);
  await write('x');
  assert.ok(slotCounts().includes(1));
  await asleep();
  await hosts.until(() => slotCounts().join() === '0,0,0', 'the slots to be removed');
});

test('a failure lasts through a start that is refused, until the replica is erased', async () => {
  const slots = new Slots();
  const failure = { error: new NoReplicaError('it has failed', []), atMs: 0 };
  const first = slots.start(1, Promise.reject(failure.error));
  slots.fail(1, failure);
  await assert.rejects(first);
  assert.deepEqual([slots.lifeOf(1)?.type, slots.isActive(1)], ['failed', false]);

  const second = slots.start(1, Promise.reject(new Error('it does not belong here')));
  assert.deepEqual([slots.failureOf(1), [...slots.starting]], [failure, [1]]);
  assert.throws(() => slots.stop(1, () => Promise.resolve()), /is starting, which does not allow 'stop'/);
  await assert.rejects(second);
  assert.deepEqual([slots.lifeOf(1), slots.starting.size], [{ type: 'failed', failure }, 0]);

  await slots.exclusive(1, async () => slots.forget(1));
  await slots.whenIdle();
  assert.equal(slots.lifeOf(1), null);
});

test('what a replica saves depends on the occasion', () => {
  const split = nextVerdict(TRUSTED, { type: 'split', at: { term: 1, index: 1 }, agreeing: [] });
  const saved = nextVerdict(UNREADABLE, { type: 'saved', location: 'backup' });
  const idle = {
    entriesSinceSnapshot: 1,
    hasChecksum: true,
    hasUnsavedRequests: false,
    hasTriedToSave: false,
    hasNewVersion: false,
  };
  const cases: readonly (readonly [Occasion, Partial<SaveFacts>, string])[] = [
    ['hibernation', {}, 'purge'],
    ['hibernation', { awake: { ...idle, hasChecksum: false } }, ''],
    ['hibernation', { awake: { ...idle, hasUnsavedRequests: true } }, 'snapshot,purge'],
    ['hibernation', { awake: { ...idle, entriesSinceSnapshot: 65 } }, 'snapshot,purge'],
    ['hibernation', { verdict: split }, 'snapshot'],
    ['hibernation', { verdict: split, logBytes: 40_000 }, 'snapshot,purge'],
    ['no-leader', { awake: { ...idle, hasUnsavedRequests: true } }, 'snapshot'],
    ['no-leader', { awake: { ...idle, hasUnsavedRequests: true, hasTriedToSave: true } }, ''],
    ['version', {}, ''],
    ['version', { awake: { ...idle, hasNewVersion: true } }, 'snapshot,purge'],
    ['erasure', {}, ''],
    ['erasure', { verdict: split }, 'snapshot,backup'],
    ['erasure', { verdict: UNREADABLE, awake: null }, 'backup'],
    ['erasure', { verdict: saved, awake: null }, ''],
  ];
  for (const [at, [occasion, facts, expected]] of cases.entries()) {
    const plan = whatToSave({ verdict: TRUSTED, logBytes: 0, awake: idle, ...facts }, occasion);
    assert.equal(
      Object.entries(plan)
        .flatMap(([name, isSet]) => (isSet ? name : []))
        .join(),
      expected,
      `case ${at}`,
    );
  }
});
