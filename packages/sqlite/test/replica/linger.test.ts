import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { LINGER_MS, Linger } from '../../src/replica/linger.ts';
import { SYSTEM_TIME } from '../../src/system/pause.ts';
import { mockTime } from '../support/mock-time.ts';

const PLAIN = { isShared: false, isOffered: false };
const OFFERED = { isShared: true, isOffered: true };

describe('the linger', () => {
  test('keeps the token from other nodes only for its wait of one tick', (t) => {
    mockTime(t);
    const linger = new Linger(SYSTEM_TIME, LINGER_MS, () => undefined);
    linger.start(PLAIN);
    assert.equal(linger.keepsToken(true), true);
    linger.start(OFFERED);
    assert.equal(linger.keepsToken(true), false);
    assert.equal(linger.keepsToken(false), true);
  });

  test('expires only at the end of its latest wait', (t) => {
    const advance = mockTime(t);
    const onExpired = t.mock.fn();
    const linger = new Linger(SYSTEM_TIME, LINGER_MS, onExpired);
    linger.start(PLAIN);
    linger.start(OFFERED);
    advance(LINGER_MS - 1);
    assert.equal(onExpired.mock.callCount(), 0);
    advance(1);
    assert.equal(onExpired.mock.callCount(), 1);
    assert.equal(linger.keepsToken(false), false);
  });

  test('expects a follow-up from a transaction during a wait of one tick until an entry commits', (t) => {
    mockTime(t);
    const linger = new Linger(SYSTEM_TIME, LINGER_MS, () => undefined);
    linger.onQueued();
    linger.start(OFFERED);
    linger.onQueued();
    assert.equal(linger.expectsFollowUp, false);
    linger.start(PLAIN);
    linger.onQueued();
    linger.onAppended(undefined);
    linger.onAppended({ type: 'begin', mayJoin: true });
    assert.equal(linger.expectsFollowUp, true);
    linger.onAppended({ type: 'commit', mayJoin: true });
    assert.equal(linger.expectsFollowUp, false);
  });
});
