/** Runs each workload of `tools/crash/main.ts` with a few kills. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { logCrashes } from '../log/log-crashes.ts';
import { installCrashes } from '../nodes/install-crashes.ts';
import { nodeCrashes } from '../nodes/node-crashes.ts';
import { snapshotCrashes } from '../snapshots/snapshot-crashes.ts';
import { type CrashRunOptions, runCrashPoints } from '../support/crash-run.ts';

interface Killed extends Omit<CrashRunOptions, 'fromSeed'> {
  /** With fewer acknowledged writes, the kills came too early to test anything. */
  readonly acknowledgedMin: number;
}

function testKills(name: string, { acknowledgedMin, ...options }: Killed): void {
  test(name, async (t) => {
    const { points, acknowledged } = await runCrashPoints({ ...options, fromSeed: 1 });
    assert.equal(points, options.points);
    assert.ok(acknowledged > acknowledgedMin, `only ${acknowledged} writes were acknowledged before the kills`);
    t.diagnostic(`${points} kills, ${acknowledged} acknowledged, all found`);
  });
}

testKills('a log store recovers a prefix of its writes, including all acknowledged ones, after SIGKILL', {
  workload: logCrashes,
  points: 25,
  reach: 0.2,
  acknowledgedMin: 1000,
});

testKills('a snapshot store recovers its last published snapshot, or a newer one, after SIGKILL', {
  workload: snapshotCrashes,
  points: 25,
  reach: 0.3,
  acknowledgedMin: 25,
});

for (const [kind, where] of [
  ['memory', 'with its state in memory'],
  ['disk', 'with its state on disk'],
] as const) {
  testKills(`a node ${where} recovers every acknowledged proposal after SIGKILL`, {
    workload: nodeCrashes(kind),
    points: 10,
    reach: 0.5,
    acknowledgedMin: 200,
  });
  testKills(`a learner ${where} keeps its acknowledged entries and catches up after SIGKILL during snapshot installs`, {
    workload: installCrashes(kind),
    points: 8,
    reach: 0.4,
    acknowledgedMin: 200,
  });
}
