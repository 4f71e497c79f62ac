import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  ChangeInProgressError,
  ConsensusError,
  FatalError,
  IndeterminateError,
  TransferError,
} from '../../../src/base/errors.ts';
import { logId } from '../../../src/core/ids.ts';
import type { Input } from '../../../src/core/input.ts';
import { NO_MEMBERSHIP } from '../../../src/core/membership/membership.ts';
import { Changes } from '../../../src/engine/calls/changes.ts';
import { watch } from '../../support/fake-node.ts';
import { FakeTime, settle } from '../../support/fake-time.ts';
import { makeCalls } from '../../support/waiting-calls.ts';

const OPTIONS = { timeoutMs: 1000 };
const CHANGE = { type: 'remove-voters', ids: [3] } as const;

function makeKit() {
  const time = new FakeTime();
  const posted: Input[] = [];
  const calls = makeCalls(time);
  const changes = new Changes({ nodeId: 1, calls, post: (input) => posted.push(input) });
  const lastId = (): number => {
    const input = posted.at(-1);
    return input !== undefined && 'id' in input ? input.id : 0;
  };
  return { time, posted, calls, changes, lastId };
}

test('limits the number of pending changes', async () => {
  const { changes, posted } = makeKit();
  Array.from({ length: 1024 }, () => changes.changeMembership(CHANGE, {}, OPTIONS));
  await assert.rejects(changes.transfer(2, OPTIONS), { code: 'BUSY', limit: 'changes' });
  assert.equal(posted.length, 1024);
});

test('resolves a change with the membership, and a transfer with undefined', async () => {
  const { changes, posted, lastId } = makeKit();
  const change = changes.changeMembership(CHANGE, { retain: true }, OPTIONS);
  assert.deepEqual(posted[0], {
    type: 'change-membership',
    id: lastId(),
    change: CHANGE,
    retain: true,
    needsMajority: true,
  });
  changes.onEffect({ type: 'membership-changed', id: lastId(), result: NO_MEMBERSHIP });
  assert.equal(await change, NO_MEMBERSHIP);
  const transfer = changes.transfer(2, OPTIONS);
  changes.onEffect({ type: 'transfer-done', id: lastId() });
  assert.equal(await transfer, undefined);
});

test('converts rejections to typed errors', async () => {
  const { changes, lastId } = makeKit();
  const change = changes.changeMembership(CHANGE, {}, OPTIONS);
  const rejection = { code: 'change-in-progress', committed: logId(1, 1), pending: logId(1, 2) } as const;
  changes.onEffect({ type: 'membership-rejected', id: lastId(), rejection });
  await assert.rejects(change, ChangeInProgressError);
  const transfer = changes.transfer(9, OPTIONS);
  changes.onEffect({ type: 'transfer-rejected', id: lastId(), rejection: { code: 'not-a-voter', to: 9 } });
  await assert.rejects(transfer, TransferError);
});

test('reports an unknown outcome when the caller stops waiting for a posted change', async () => {
  const { time, changes } = makeKit();
  const abort = new AbortController();
  const aborted = watch(changes.changeMembership(CHANGE, {}, { ...OPTIONS, signal: abort.signal }));
  const late = watch(changes.transfer(2, { timeoutMs: 100 }));
  const reason = new Error('enough');
  abort.abort(reason);
  await time.advance(100);
  assert.ok(aborted.result?.status === 'rejected' && aborted.result.reason instanceof IndeterminateError);
  assert.equal(aborted.result.reason.cause, reason);
  assert.ok(late.result?.status === 'rejected' && late.result.reason instanceof IndeterminateError);
});

test('posts nothing when the signal is already aborted', async () => {
  const { changes, posted } = makeKit();
  const reason = new Error('before');
  await assert.rejects(changes.transfer(2, { ...OPTIONS, signal: AbortSignal.abort(reason) }), reason);
  assert.deepEqual(posted, []);
});

test('abandons membership changes but not a transfer when leadership is lost', async () => {
  const { changes, lastId } = makeKit();
  const change = watch(changes.changeMembership(CHANGE, {}, OPTIONS));
  const transfer = watch(changes.transfer(2, OPTIONS));
  const transferId = lastId();
  changes.onLeadershipLost();
  await settle();
  assert.ok(change.result?.status === 'rejected' && change.result.reason instanceof IndeterminateError);
  assert.equal(change.result.reason.leaderId, 2);
  assert.equal(transfer.status(), 'pending');
  changes.onEffect({ type: 'transfer-done', id: transferId });
  await settle();
  assert.equal(transfer.status(), 'fulfilled');
});

test('ends pending calls and rejects later ones after stop', async () => {
  const { time, calls, changes } = makeKit();
  const waiting = [changes.changeMembership(CHANGE, {}, OPTIONS), changes.transfer(2, OPTIONS)].map((call) =>
    watch<unknown>(call),
  );
  const fatal = new FatalError(1, 'disk');
  calls.stop(fatal);
  await settle();
  for (const { result } of waiting) {
    assert.ok(result?.status === 'rejected' && ConsensusError.is(result.reason));
    assert.ok(result.reason === fatal || result.reason.cause === fatal);
  }
  await assert.rejects(changes.transfer(2, OPTIONS), fatal);
  assert.equal(time.timerCount, 0);
});
