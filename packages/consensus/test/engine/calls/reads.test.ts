import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  BusyError,
  NotLeaderError,
  QuorumNotEnoughError,
  StoppedError,
  TimeoutError,
} from '../../../src/base/errors.ts';
import { logId } from '../../../src/core/ids.ts';
import type { Input } from '../../../src/core/input.ts';
import { Reads } from '../../../src/engine/calls/reads.ts';
import { ServiceGate } from '../../../src/engine/service-gate.ts';
import { watch } from '../../support/fake-node.ts';
import { FakeTime, settle } from '../../support/fake-time.ts';
import { makeCalls } from '../../support/waiting-calls.ts';

const OPTIONS = { timeoutMs: 1000 };

function makeKit() {
  const time = new FakeTime();
  const kit = { time, posted: [] as Input[], readableIndex: 5 };
  const calls = makeCalls(time, { maxPendingReads: 5000 });
  const reads = new Reads({
    nodeId: 1,
    calls,
    gate: new ServiceGate(1),
    post: (input) => kit.posted.push(input),
    readableIndex: () => kit.readableIndex,
  });
  const apply = (index: number): void => {
    kit.readableIndex = index;
    reads.onApplied(index);
  };
  const lastId = (): number => {
    const input = kit.posted.at(-1);
    return input?.type === 'read' ? input.id : 0;
  };
  return Object.assign(kit, { calls, reads, apply, lastId });
}

test('resolves each read with the position that was granted to it', async () => {
  const { reads, posted, lastId } = makeKit();
  const first = reads.position('read-index', OPTIONS);
  const firstId = lastId();
  const second = reads.position('lease', OPTIONS);
  assert.deepEqual(
    posted.map((input) => (input.type === 'read' ? input.policy : null)),
    ['read-index', 'lease'],
  );
  reads.onGranted({ type: 'read-granted', id: lastId(), readLogId: logId(2, 8), leaseUntilMs: 400 });
  reads.onGranted({ type: 'read-granted', id: firstId, readLogId: logId(2, 7), leaseUntilMs: null });
  assert.deepEqual(await first, { readLogId: logId(2, 7), leaseUntilMs: null });
  assert.deepEqual(await second, { readLogId: logId(2, 8), leaseUntilMs: 400 });
});

test('shares one ReadIndex request among the reads of a step, even if the first is aborted', async () => {
  const { reads, posted, lastId } = makeKit();
  const abort = new AbortController();
  const first = reads.position('read-index', { ...OPTIONS, signal: abort.signal });
  const second = reads.position('read-index', OPTIONS);
  const askedId = lastId();
  reads.closeBatch();
  const later = watch(reads.position('read-index', OPTIONS));
  assert.equal(posted.length, 2);
  abort.abort();
  await assert.rejects(first, { name: 'AbortError' });
  reads.onGranted({ type: 'read-granted', id: askedId, readLogId: logId(2, 7), leaseUntilMs: null });
  assert.deepEqual((await second).readLogId, logId(2, 7));
  await settle();
  assert.equal(later.status(), 'pending');
});

test('converts a rejection to a typed error', async () => {
  const { reads, lastId } = makeKit();
  const first = reads.position('read-index', OPTIONS);
  const rejection = { code: 'quorum-not-enough', voters: [1, 2, 3], confirmed: [1] } as const;
  reads.onRefused({ type: 'read-rejected', id: lastId(), rejection });
  await assert.rejects(first, QuorumNotEnoughError);
  reads.closeBatch();
  const second = reads.position('read-index', OPTIONS);
  const notLeader = { code: 'not-leader', leaderId: null, leaderNode: null } as const;
  reads.onRefused({ type: 'read-rejected', id: lastId(), rejection: notLeader });
  await assert.rejects(second, NotLeaderError);
});

test('times out safely when a read is not granted', async () => {
  const { time, reads } = makeKit();
  const read = watch(reads.position('read-index', { timeoutMs: 100 }));
  await time.advance(100);
  assert.ok(read.result?.status === 'rejected' && read.result.reason instanceof TimeoutError);
});

test('rejects with the abort reason', async () => {
  const { reads } = makeKit();
  const abort = new AbortController();
  const read = reads.position('read-index', { ...OPTIONS, signal: abort.signal });
  const reason = new Error('enough');
  abort.abort(reason);
  await assert.rejects(read, reason);
});

test('waits for an index only until it is applied', async () => {
  const { reads, apply } = makeKit();
  await reads.whenApplied(5, OPTIONS);
  const [six, eight] = [watch(reads.whenApplied(6, OPTIONS)), watch(reads.whenApplied(8, OPTIONS))];
  apply(5);
  await settle();
  assert.deepEqual([six.status(), eight.status()], ['pending', 'pending']);
  apply(7);
  await settle();
  assert.deepEqual([six.status(), eight.status()], ['fulfilled', 'pending']);
  apply(9);
  await settle();
  assert.equal(eight.status(), 'fulfilled');
});

test('times out one wait for an index without affecting the others', async () => {
  const { time, reads, apply } = makeKit();
  const short = watch(reads.whenApplied(6, { timeoutMs: 100 }));
  const long = watch(reads.whenApplied(6, { timeoutMs: 1000 }));
  await time.advance(100);
  assert.ok(short.result?.status === 'rejected' && short.result.reason instanceof TimeoutError);
  apply(6);
  await settle();
  assert.equal(long.status(), 'fulfilled');
});

/** An index that counts how often it is compared. */
function countedIndex(index: number) {
  const counted = {
    looks: 0,
    valueOf: () => {
      counted.looks += 1;
      return index;
    },
  };
  return counted;
}

test('does not examine a read for a later index when earlier entries are applied', async () => {
  const { reads, apply } = makeKit();
  const far = countedIndex(1e6);
  // Safe: JavaScript converts the object to a number in comparisons and subtractions.
  const farIndex = far as unknown as number;
  const reading = Array.from({ length: 2000 }, () => watch(reads.whenApplied(farIndex, OPTIONS)));
  far.looks = 0;
  for (let index = 6; index < 106; index += 1) {
    const near = watch(reads.whenApplied(index, OPTIONS));
    apply(index);
    await settle();
    assert.equal(near.status(), 'fulfilled');
  }
  assert.ok(far.looks < 100 * 50, `${far.looks} looks for 100 entries`);
  apply(1e6);
  await settle();
  assert.ok(reading.every((read) => read.status() === 'fulfilled'));
});

test('limits the pending reads on a lagging node', async () => {
  const { reads, apply } = makeKit();
  const waiting = Array.from({ length: 5000 }, () => watch(reads.whenReadable(7, OPTIONS)));
  await assert.rejects(reads.whenReadable(7, OPTIONS), BusyError);
  await reads.whenReadable(5, OPTIONS);
  apply(7);
  await settle();
  assert.ok(waiting.every((read) => read.status() === 'fulfilled'));
});

test('rejects pending and later reads after stop', async () => {
  const { time, calls, reads } = makeKit();
  const waiting = [reads.position('read-index', OPTIONS), reads.whenApplied(9, OPTIONS)].map((read) =>
    watch<unknown>(read),
  );
  const error = new StoppedError(1);
  calls.stop(error);
  const late = [reads.position('read-index', OPTIONS), reads.whenApplied(9, OPTIONS)].map((read) =>
    watch<unknown>(read),
  );
  await settle();
  for (const { result } of [...waiting, ...late]) {
    assert.deepEqual(result, { status: 'rejected', reason: error });
  }
  assert.equal(time.timerCount, 0);
});
