/** How batching, size limits, commit notices and snapshots affect the appends to a follower. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { logId, type Term } from '../../../src/core/ids.ts';
import { appendResponse, effectsOf, onlyEffect } from '../../support/core-kit.ts';
import { appendsTo, SoloCore } from '../../support/solo-core.ts';

describe('appends', () => {
  test('of one batch are coalesced into few messages', () => {
    const node = new SoloCore({ voters: [1, 2] });
    node.becomeSettledLeader();
    const effects = node.propose('a', 'b', 'c');
    assert.deepEqual(appendsTo(effects, 2), [{ prev: 1, toIndex: 5 }]);
  });

  test('are split at the byte limit, but always contain at least one entry', () => {
    const node = new SoloCore({ voters: [1, 2] }, { maxPayloadBytes: 110 });
    node.becomeSettledLeader();
    // 50, 50, 348 and 49 bytes.
    assert.deepEqual(appendsTo(node.propose('aa', 'bb', 'x'.repeat(300), 'y'), 2), [
      { prev: 1, toIndex: 4 },
      { prev: 3, toIndex: 5 },
      { prev: 4, toIndex: 6 },
    ]);
  });

  test('of entries with unknown sizes are sent one at a time', () => {
    const node = new SoloCore({ voters: [1, 2], logTerms: new Array<Term>(10).fill(1) }, { maxPayloadEntries: 4 });
    node.becomeLeader();
    const rejection = appendResponse(2, { success: false, prevIndex: 10, conflictHint: logId(0, 0) });
    assert.deepEqual(appendsTo(node.receive(2, rejection), 2), [{ prev: 0, toIndex: 5 }]);
    assert.deepEqual(appendsTo(node.acknowledge(2, 4), 2), [{ prev: 4, toIndex: 9 }]);
    // The runtime sent fewer entries than planned.
    assert.deepEqual(appendsTo(node.acknowledge(2, 6), 2), [{ prev: 6, toIndex: 11 }]);
    assert.deepEqual(appendsTo(node.acknowledge(2, 10), 2), [{ prev: 10, toIndex: 12 }]);
  });

  test('carry the commit index, so that no notice is needed', () => {
    const node = new SoloCore({ voters: [1, 2, 3] });
    node.becomeSettledLeader();
    node.propose('x');
    node.acknowledge(2);
    assert.equal(node.core.hasNotice, true);
    const effects = node.propose('y');
    const told = effectsOf(effects, 'replicate').find(({ to }) => to === 2);
    assert.equal(told?.commitIndex, 2);
    assert.deepEqual(
      effectsOf(effects, 'send').filter(({ to }) => to === 2),
      [],
    );
    assert.equal(node.core.hasNotice, false);
  });

  test('are followed by a commit notice one batch later if no further append is sent', () => {
    const node = new SoloCore({ voters: [1, 2, 3] });
    node.becomeSettledLeader();
    node.propose('x');
    const committed = node.acknowledge(2);
    assert.deepEqual(effectsOf(committed, 'send'), []);
    assert.equal(node.core.hasNotice, true);
    const notices = effectsOf(node.tickAt(1), 'send');
    assert.deepEqual(
      notices.map(({ to, message }) => [to, message.type, message.type === 'heartbeat-request' && message.commitIndex]),
      [[2, 'heartbeat-request', 2]],
      'a peer without the entry cannot use the commit index',
    );
    node.acknowledge(3);
    assert.deepEqual(
      effectsOf(node.tickAt(2), 'send').map(({ to }) => to),
      [3],
    );
    assert.equal(node.core.hasNotice, false);
  });

  test('sends a snapshot and then the remaining entries to a follower whose next entry is purged', () => {
    const node = new SoloCore({ voters: [1, 2], purged: logId(1, 6), snapshot: 6 });
    node.becomeLeader();
    const rejection = appendResponse(2, { success: false, prevIndex: 6, conflictHint: logId(0, 0) });
    const { epoch, term } = onlyEffect(node.receive(2, rejection), 'send-snapshot');
    assert.deepEqual(appendsTo(node.propose('x'), 2), [], 'no append during the snapshot transfer');
    const effects = node.receive(2, { type: 'snapshot-response', term, epoch, matchIndex: 6 });
    assert.deepEqual(appendsTo(effects, 2), [{ prev: 6, toIndex: 9 }]);
    assert.equal(node.progressOf(2).state, 'replicate');
  });

  test('leaves the snapshot state if the peer acknowledges an earlier append', () => {
    const node = new SoloCore({ voters: [1, 2], purged: logId(1, 6), snapshot: 6 });
    node.becomeLeader();
    const rejection = appendResponse(2, { success: false, prevIndex: 6, conflictHint: logId(0, 0) });
    const { epoch } = onlyEffect(node.receive(2, rejection), 'send-snapshot');
    node.receive(2, appendResponse(2, { epoch, matchIndex: 7 }));
    assert.equal(node.progressOf(2).state, 'replicate');
    assert.equal(node.progressOf(2).matchIndex, 7);
  });

  test('ignores a stale rejection of entries that have since been acknowledged', () => {
    const node = new SoloCore({ voters: [1, 2, 3] });
    node.becomeSettledLeader();
    const { epoch } = node.progressOf(2);
    const stale = appendResponse(1, { epoch, success: false, prevIndex: 0, conflictHint: logId(0, 0) });
    assert.deepEqual(effectsOf(node.receive(2, stale), 'peer-recovering'), []);
    assert.equal(node.progressOf(2).state, 'replicate');
  });
});
