import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Effect } from '../../../src/core/effect.ts';
import type { StepTime } from '../../../src/core/input.ts';
import type { InitialStateInit } from '../../support/core-kit.ts';
import { bytesOf, effectsOf, heartbeatResponse } from '../../support/core-kit.ts';
import { SoloCore } from '../../support/solo-core.ts';

/** What all clocks show at the start, unless a test says otherwise. */
const START_MS = 1_000_000;

const YEAR_MS = 365 * 24 * 3_600_000;

/** A leader since time 0; the other clocks are right. */
function leaderOf(init: InitialStateInit): SoloCore {
  const leader = new SoloCore(init);
  leader.becomeSettledLeader();
  return leader;
}

function stamp({ core }: SoloCore, time: StepTime): number | undefined {
  const effects = core.step({ type: 'propose', payloads: [bytesOf('x')] }, time);
  return effectsOf(effects, 'persist')[0]?.entries[0]?.timeMs;
}

/** The heartbeat timer, with this wall clock. */
function tick({ core }: SoloCore, time: StepTime): Effect[] {
  return core.step({ type: 'tick' }, time);
}

describe('time in the log', () => {
  test('follows the median of the clocks: a leader a year ahead is reported, and its clock not used', () => {
    const leader = leaderOf({ voters: [1, 2, 3] });
    const wrong = { nowMs: 100, wallMs: START_MS + 100 + YEAR_MS };
    const reports = effectsOf(tick(leader, wrong), 'clock-wrong');
    assert.deepEqual(reports, [{ type: 'clock-wrong', nodeId: 1, aheadMs: YEAR_MS }]);
    assert.equal(stamp(leader, wrong), START_MS + 100);
    assert.deepEqual(effectsOf(tick(leader, { ...wrong, nowMs: 200 }), 'clock-wrong'), [], 'once');
  });

  test('does so from the first entry of a leader on: votes tell the clocks', () => {
    const leader = new SoloCore({ voters: [1, 2, 3], lastTimeMs: START_MS - 5 });
    leader.becomeLeader();
    assert.equal(leader.core.state.lastTimeMs, START_MS);
  });

  test('does not follow the one of two clocks that is ahead', () => {
    const leader = leaderOf({ voters: [1, 2] });
    const wrong = { nowMs: 100, wallMs: START_MS + 100 + YEAR_MS };
    tick(leader, wrong);
    assert.equal(stamp(leader, wrong), START_MS + 100);
  });

  test('goes on a tenth slower while it is ahead, until the clocks have caught up', () => {
    const leader = leaderOf({ voters: [1, 2, 3], lastTimeMs: START_MS + 1000 });
    const at = (nowMs: number): StepTime => ({ nowMs, wallMs: START_MS + nowMs });
    assert.equal(stamp(leader, at(100)), START_MS + 1090);
    assert.equal(stamp(leader, at(1100)), START_MS + 1990);
    assert.equal(stamp(leader, at(20_000)), START_MS + 20_000);
  });

  test('moves when most clocks do', () => {
    const leader = leaderOf({ voters: [1, 2, 3] });
    const { rounds } = leader.leader();
    const clockMs = START_MS + YEAR_MS;
    for (const peer of [2, 3]) {
      const { epoch } = leader.progressOf(peer);
      leader.receive(peer, heartbeatResponse(1, { epoch, round: rounds.current, clockMs }));
    }
    const reports = effectsOf(tick(leader, { nowMs: 100, wallMs: START_MS + 100 }), 'clock-wrong');
    assert.deepEqual(
      reports.map(({ nodeId, aheadMs }) => [nodeId, aheadMs]),
      [[1, -YEAR_MS]],
    );
    assert.equal(stamp(leader, { nowMs: 100, wallMs: START_MS + 100 }), clockMs + 100);
  });
});
