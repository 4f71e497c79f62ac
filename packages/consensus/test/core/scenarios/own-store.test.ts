/** A node that rejoins under an old node ID must ignore memberships that refer to its previous store. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { membershipEntry } from '../../../src/core/entry.ts';
import { logId, NO_LOG_ID, type NodeId } from '../../../src/core/ids.ts';
import type { Membership } from '../../../src/core/membership/membership.ts';
import { appendRequest, at, basicNode, ELECTION_MAX_MS, makeCore } from '../../support/core-kit.ts';
import type { OpenCore } from '../../support/open-core.ts';

function membershipWith(voters: readonly NodeId[], instanceId: string): Membership {
  const nodes = new Map(voters.map((id) => [id, { ...basicNode(id), instanceId: id === 1 ? instanceId : `s${id}` }]));
  return { configs: [voters], nodes, retainRemoved: false };
}

/** An empty node 1 with the instance ID `own`, which receives the first log entry from a leader. */
function joining(own: string, first: Membership): OpenCore {
  const core = makeCore({}, { instanceId: own });
  const entries = [membershipEntry(logId(1, 1), 0, first)];
  const message = appendRequest(7, { prevLogId: NO_LOG_ID, entries, commitIndex: 1 });
  core.step({ type: 'message', from: 2, message, replyId: 1 }, at(0));
  for (let seq = 1; seq <= 4; seq += 1) {
    core.step({ type: 'persisted', seq }, at(1));
  }
  return core;
}

describe('a node that replays a membership with its node ID but an earlier instance ID', () => {
  for (const voters of [[1], [1, 2, 3]]) {
    test(`never campaigns with voters ${voters}`, () => {
      const core = joining('new', membershipWith(voters, 'old'));
      assert.equal(core.state.role.name, 'learner');
      assert.equal(core.deadlineMs, Number.POSITIVE_INFINITY);
      assert.deepEqual(core.step({ type: 'tick' }, at(100 * ELECTION_MAX_MS)), []);
      assert.deepEqual(core.step({ type: 'elect' }, at(100 * ELECTION_MAX_MS)), []);
      assert.equal(core.state.hardState.term, 7);
    });
  }

  test('becomes a voter once a membership has its own instance ID', () => {
    const core = joining('new', membershipWith([1], 'old'));
    const own = membershipEntry(logId(7, 2), 0, membershipWith([1, 2], 'new'));
    const message = appendRequest(7, { prevLogId: logId(1, 1), entries: [own], commitIndex: 1 });
    core.step({ type: 'message', from: 2, message, replyId: 2 }, at(2));
    assert.equal(core.state.role.name, 'follower');
    assert.ok(core.deadlineMs < Number.POSITIVE_INFINITY);
  });

  test('is not a voter after a restart either', () => {
    const stored = { logId: logId(1, 1), membership: membershipWith([1], 'old') };
    const init = { hardState: { term: 7, votedFor: null }, logTerms: [1], committed: 1 };
    const core = makeCore({ ...init, logMemberships: [stored] }, { instanceId: 'new' });
    assert.deepEqual([core.state.role.name, core.deadlineMs], ['learner', Number.POSITIVE_INFINITY]);
  });
});
