import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { Linger, REMOTE_LINGER_MS } from '../../src/replica/linger.ts';
import { SYSTEM_TIME } from '../../src/system/pause.ts';
import { mockTime } from '../support/mock-time.ts';

describe('the linger', () => {
  test('keeps the token from other nodes for a local caller, but not for a remote one', (t) => {
    mockTime(t);
    const linger = new Linger(SYSTEM_TIME.timers, () => undefined);
    linger.start('local');
    assert.equal(linger.keepsToken(true), true);
    linger.start('remote');
    assert.equal(linger.keepsToken(true), false);
    assert.equal(linger.keepsToken(false), true);
  });

  test('expires only at the end of its latest wait', (t) => {
    const advance = mockTime(t);
    const onExpired = t.mock.fn();
    const linger = new Linger(SYSTEM_TIME.timers, onExpired);
    linger.start('local');
    linger.start('remote');
    advance(REMOTE_LINGER_MS - 1);
    assert.equal(onExpired.mock.callCount(), 0);
    advance(1);
    assert.equal(onExpired.mock.callCount(), 1);
    assert.equal(linger.keepsToken(false), false);
  });

  test('expects a follow-up from a transaction during the wait until an entry commits', (t) => {
    mockTime(t);
    const linger = new Linger(SYSTEM_TIME.timers, () => undefined);
    linger.onQueued();
    assert.equal(linger.expectsFollowUp, false);
    linger.start('local');
    linger.onQueued();
    linger.onAppended(undefined);
    linger.onAppended({ type: 'begin', mayJoin: true });
    assert.equal(linger.expectsFollowUp, true);
    linger.onAppended({ type: 'commit', mayJoin: true });
    assert.equal(linger.expectsFollowUp, false);
  });
});
