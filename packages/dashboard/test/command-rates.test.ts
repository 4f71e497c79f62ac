/** The rates and times of commands, across restarts and elections. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ClusterStatus, CommandUsage, StatusUpdate } from 'zlayer-consensus/operations';
import { type CommandRow, countingStatus, rowsOf } from '../src/command-rates.ts';
import { accumulate, type Watched } from '../src/watched.ts';
import { updateOf } from './updates.ts';

function used(name: string, ok: number, totalMs: number, calls: Partial<CommandUsage['calls']> = {}): CommandUsage {
  return {
    name,
    kind: null,
    calls: { ok, rejected: 0, failed: 0, repeated: 0, ...calls },
    refusedCount: 0,
    totalMs,
    maxMs: 0,
  };
}

/** A line of a follower that has no status of a leader. */
function lineAt(seconds: number, commands: CommandUsage[], own: Partial<ClusterStatus> = {}): StatusUpdate {
  const update = updateOf([{}], { term: own.term ?? 1 });
  const usage = { commands, watchCount: 0, keyCount: 0 };
  return { ...update, leader: null, status: { ...update.status, atMs: 1000 * seconds, usage, ...own } };
}

function rowsAfter(...streams: readonly (readonly StatusUpdate[])[]): readonly CommandRow[] {
  let watched: Watched | null = null;
  for (const lines of streams) {
    for (const [index, line] of lines.entries()) {
      watched = accumulate(watched, line, index === 0);
    }
  }
  return rowsOf(watched?.latest.status.usage.commands ?? [], watched?.intervals ?? []);
}

const rateAfter = (...streams: readonly (readonly StatusUpdate[])[]) => rowsAfter(...streams)[0]?.perSecond;
const paid = (seconds: number, count: number, own?: Partial<ClusterStatus>) =>
  lineAt(seconds, [used('pay', count, 0)], own);

test('a rate needs two statuses, and covers the last 30 s', () => {
  assert.equal(rateAfter([paid(0, 500)]), null);
  assert.equal(rateAfter([paid(0, 500), paid(2, 520)]), 10);
  assert.equal(rateAfter([paid(0, 0), paid(1, 9000), paid(16, 9015), paid(31, 9030)]), 1);
});

test('a rate is unchanged by an election', () => {
  assert.equal(rateAfter([paid(0, 0), paid(1, 10), paid(2, 20, { term: 2 })]), 10);
});

test('a rate is unchanged by a restart, and by the entries that the node then catches up on', () => {
  const before = [paid(0, 5000), paid(1, 5010)];
  const health = { ready: false, reasons: [{ code: 'CATCHING_UP', message: '' }] } as const;
  assert.equal(rateAfter(before, [paid(9, 0)]), 10);
  assert.equal(rateAfter(before, [paid(9, 0, { health }), paid(10, 90), paid(11, 100)]), 10);
});

test('a rate starts again when the clock is set back', () => {
  assert.equal(rateAfter([paid(100, 0), paid(101, 70), paid(50, 80), paid(51, 90)]), 10);
});

test('the command that is slowest now comes first, and one that has never run comes last', () => {
  const rows = rowsAfter([
    lineAt(0, [used('unused', 0, 0), used('rare', 1, 5), used('pay', 1000, 100)]),
    lineAt(1, [used('unused', 0, 0), used('rare', 1, 5), used('pay', 1001, 180, { failed: 1, repeated: 2 })]),
  ]);
  assert.deepEqual(
    rows.map(({ name, recentMeanMs, perSecond, hasFailedRecently }) => [
      name,
      recentMeanMs,
      perSecond,
      hasFailedRecently,
    ]),
    [
      ['pay', 40, 4, true],
      ['rare', null, 0, false],
      ['unused', null, 0, false],
    ],
  );
});

test('commands of the same name in two kinds of groups have their own rates', () => {
  const line = (seconds: number) =>
    lineAt(seconds, [
      { ...used('add', 3 * seconds, 0), kind: 'cart' },
      { ...used('add', 7 * seconds, 0), kind: 'room' },
    ]);
  assert.deepEqual(
    rowsAfter([line(1), line(2)]).map(({ perSecond }) => perSecond),
    [3, 7],
  );
});

test("the counters are the leader's while it responds, and no rate compares those of two nodes", () => {
  const ledBy = (nodeId: number, seconds: number, count: number): StatusUpdate => {
    const status = paid(seconds, count, { nodeId }).status;
    return { ...paid(seconds, 10), leader: { status, history: [], samples: [], ageMs: 0 } };
  };
  const line = ledBy(1, 0, 95);
  const sources = [
    line,
    { ...line, leaderError: 'no' },
    { ...line, status: { ...line.status, isCatalogue: true } } as const,
  ];
  assert.deepEqual(
    sources.map((each) => countingStatus(each).nodeId),
    [1, 2, 2],
  );
  assert.equal(rateAfter([line, ledBy(1, 2, 96), ledBy(3, 3, 5000), ledBy(3, 5, 5001)]), 0.5);
});

test("the recent mean has none of the previous leader's times, and the rate keeps its calls", () => {
  const line = (nodeId: number, seconds: number, count: number, totalMs: number) =>
    lineAt(seconds, [used('pay', count, totalMs)], { nodeId, term: nodeId });
  const lines = [line(1, 0, 0, 0), line(1, 1, 10, 900), line(2, 2, 10, 10), line(2, 3, 30, 50)];
  const shownAfter = (count: number) =>
    rowsAfter(lines.slice(0, count)).flatMap((row) => [row.recentMeanMs, row.perSecond]);
  assert.deepEqual([2, 3, 4].map(shownAfter), [
    [90, 10],
    [null, 10],
    [2, 15],
  ]);
});
