import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { blankEntry } from '../../../../packages/consensus/src/core/entry.ts';
import { logId } from '../../../../packages/consensus/src/core/ids.ts';
import { LogTime, RequestTimes } from '../../oracles/log-time.ts';
import { viewOf } from './node-views.ts';
import { assertViolates } from './violates.ts';

describe('log time', () => {
  const YEAR_MS = 31_557_600_000;

  function writes(timeMs: number, ...aheadMs: readonly number[]): () => void {
    const oracle = new LogTime();
    const views = aheadMs.map((ms, position) => viewOf({ id: position + 1, clock: { wallMs: ms, aheadMs: ms } }));
    for (const view of views) {
      oracle.sent(view);
    }
    const entry = blankEntry(logId(1, 1), timeMs);
    return () => oracle.issued(views[0] ?? viewOf(), { type: 'append', entries: [entry] });
  }

  test('reports an entry that follows a single clock that is a year ahead', () => {
    assertViolates('no single clock moves the log', writes(YEAR_MS, YEAR_MS, 0, 0));
  });

  test('accepts an entry that follows most clocks, or the only clock', () => {
    assert.doesNotThrow(writes(0, YEAR_MS, 0, 0));
    assert.doesNotThrow(writes(YEAR_MS, YEAR_MS, YEAR_MS, 0));
    assert.doesNotThrow(writes(YEAR_MS, YEAR_MS));
  });
});

describe('the time of a request', () => {
  /** Applies an order that was called at time 0, at these entries. Returns the violated properties. */
  function violations(trueMs: number, ...entries: (readonly [index: number, timeMs: number])[]): string[] {
    const found: string[] = [];
    const oracle = new RequestTimes(
      () => trueMs,
      (property) => found.push(property),
    );
    for (const [index, timeMs] of entries) {
      oracle.applied({ key: 'a', calledMs: 0 }, { index, timeMs });
    }
    return found;
  }

  test('must lie between its call and its application', () => {
    assert.deepEqual(violations(0, [1, -2001]), ['no single clock holds the log back']);
    assert.deepEqual(violations(0, [1, 2001]), ['no single clock moves the log']);
    assert.deepEqual(violations(60_000, [1, 0]), []);
  });

  test('lets an order run at a second entry only after its key has expired', () => {
    assert.deepEqual(violations(1000, [1, 0], [2, 1000]), ['keys are retained']);
    assert.deepEqual(violations(1000, [1, 0], [1, 0]), []);
    assert.deepEqual(violations(4000, [1, 0], [2, 4000]), []);
  });
});
