/** The verdict of the dashboard, and how it accumulates updates. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { StatusUpdate } from 'zlayer-consensus/operations';
import { overdueMs, summarize } from '../src/summary.ts';
import { accumulate, type Watched } from '../src/watched.ts';
import { type Member, updateOf } from './updates.ts';

const HEALTHY = updateOf([{}, {}, {}]);
const DEAD: Member = { health: 'unreachable', details: null };
const UNCONFIRMED: Member = { health: 'lagging', lag: null, details: null };
const ELECTED = { faultTolerance: -1, leaderSinceMs: 99_990 };
const STALLED = { ready: false, reasons: [{ code: 'LOG_STALLED', message: '' }] } as const;

const withApp = (nextTimerMs: number, failing: number, dead: number, nextTimerHasGrace = false): StatusUpdate =>
  updateOf([{}, {}, {}], {
    app: {
      pendingTimers: 1,
      nextTimerMs,
      nextTimerHasGrace,
      failingTimer: null,
      nextEffectMs: null,
      nextKeyExpiryMs: null,
      hold: null,
      effects: [{ name: 'mail', pending: 5, failing, dead }],
    },
  });

const VERDICTS: readonly (readonly [string, StatusUpdate, RegExp])[] = [
  ['a healthy cluster', HEALTHY, /^good Healthy: Writes survive the failure of 1 voter\.$/],
  ['a single node', updateOf([{}], { faultTolerance: 0 }), /^good Healthy: One more voter failure can stop writes/],
  ['a dead voter', updateOf([{}, {}, DEAD], { faultTolerance: 0 }), /^risk At risk: Node 3 is not responding\./],
  ['a dead learner', updateOf([{}, {}, {}, { ...DEAD, role: 'learner' }]), /^risk Degraded: Node 4 .* of 1 voter/],
  ['two dead voters', updateOf([{}, DEAD, DEAD], { faultTolerance: -1 }), /^bad No quorum/],
  ['a new leader', updateOf([{}, UNCONFIRMED, DEAD], ELECTED), /^unknown New leader: Node 1 has just been elected/],
  [
    'a new leader without voters',
    updateOf([{}, DEAD, { ...UNCONFIRMED, isReachable: false }], ELECTED),
    /^bad No quorum/,
  ],
  [
    'a new leader that needs a snapshot sent',
    updateOf([{}, DEAD, { ...UNCONFIRMED, isReceivingSnapshot: true }], ELECTED),
    /^bad No quorum/,
  ],
  [
    'a voter that never confirms',
    updateOf([{}, UNCONFIRMED, DEAD], { ...ELECTED, leaderSinceMs: 90_000 }),
    /^bad No quorum/,
  ],
  [
    'a drained voter',
    updateOf([{}, {}, { isDrained: true, code: 'DRAINING' }], { faultTolerance: 0 }),
    /^risk At risk: Node 3 is drained/,
  ],
  ['a pending drain', updateOf([{}, {}, { code: 'DRAINING' }]), /^risk Degraded: Node 3 is waiting for permission/],
  ['a diverged state', updateOf([{}, {}, { code: 'STATE_DIVERGED' }]), /^bad Replicas differ: Node 3 has diverged/],
  ['a split', updateOf([{}, { code: 'STATES_DIFFER' }]), /^bad Replicas differ: Node 2 has a state that no majority/],
  ['a diverged log', updateOf([{}, {}, { code: 'LOG_DIVERGED', health: 'lagging' }]), /^bad Replicas differ/],
  ["a follower's warning", updateOf([{}, {}, { code: 'DISK_SLOW' }]), /^risk Degraded: Node 3 reports DISK_SLOW\./],
  [
    'a warning that all members share',
    updateOf([{ code: 'BACKUP_FAILS' }, { code: 'BACKUP_FAILS' }, { code: 'BACKUP_FAILS' }]),
    /^risk Degraded: Nodes 1, 2 and 3 report BACKUP_FAILS\. Writes survive/,
  ],
  ['a nearly full state', updateOf([{ code: 'STATE_NEARLY_FULL' }]), /^risk Degraded/],
  [
    'a full state',
    updateOf([{ code: 'STATE_NEARLY_FULL' }], { isStateFull: true }),
    /^bad The state is full: .*refused/,
  ],
  ['a stalled log', updateOf([{}, {}, {}], { health: STALLED }), /^bad Writes are stalled/],
  ['pending timers and effects', withApp(99_000, 0, 0), /^good Healthy/],
  ['a late timer', withApp(70_000, 0, 0), /^risk Needs attention: A timer is 30 s late\./],
  ['a timer in its grace period', withApp(70_000, 0, 0, true), /^good Healthy/],
  ['failing effects', withApp(99_000, 2, 1), /^risk Needs attention: Effects: 2 failing, 1 dead\./],
  ['an outdated view', { ...HEALTHY, leaderError: 'timed out' }, /^risk The leader is not responding: .*timed out$/],
  ['a lost leader', { ...HEALTHY, status: { ...HEALTHY.status, leader: null }, leaderError: '' }, /^bad No leader/],
];

for (const [name, update, expected] of VERDICTS) {
  test(`a follower shows the verdict for ${name}`, () => {
    const { level, title, advice } = summarize(update, true);
    assert.match(`${level} ${title}: ${advice}`, expected);
  });
}

test("keeps a limited number of the leader's events, and replaces them in a new term", () => {
  const withEvent = (term: number, number: number): StatusUpdate => {
    const { leader, ...update } = updateOf([{}], { term });
    return { ...update, leader: leader && { ...leader, history: [{ number, atMs: 0, level: 'info', message: '' }] } };
  };
  let watched: Watched = accumulate(null, withEvent(1, 1));
  for (let number = 2; number <= 250; number += 1) {
    watched = accumulate(watched, withEvent(1, number));
  }
  assert.deepEqual([watched.leader.history.length, watched.leader.history[0]?.number], [200, 51]);
  assert.equal(accumulate(watched, withEvent(2, 1)).leader.history.length, 1);
});

test('a timer that a restored copy holds is not late', () => {
  const app = withApp(0, 0, 0).leader?.status.app ?? assert.fail();
  assert.deepEqual([overdueMs(app, 60_000), overdueMs({ ...app, hold: 'releasable' }, 60_000)], [60_000, null]);
});
