import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runTarget, type TargetResult } from '../run/run-target.ts';
import { TARGETS } from '../targets.ts';
import { BAD_SEEDS } from './bad-target.ts';

/** Short, so that the test of a hanging frame is fast. */
const FRAME_MAX_MS = 500;

function runBad(how: keyof typeof BAD_SEEDS): Promise<TargetResult> {
  const module = new URL('bad-target.ts', import.meta.url).href;
  return runTarget({ module, seed: BAD_SEEDS[how], from: 10, frames: 100, seconds: 600 }, FRAME_MAX_MS);
}

test('reports the number and bytes of a frame that fails', async () => {
  const { rejected, finding } = await runBad('throws');
  assert.equal(rejected, 5);
  assert.equal(finding?.frame, 15);
  assert.match(finding.message, /decoded incorrectly\n {2}bytes: 010203/);
});

test('reports a frame that hangs', async () => {
  const { finding } = await runBad('hangs');
  assert.equal(finding?.frame, 15);
  assert.match(finding.message, /did not finish/);
});

test('reports a frame that exhausts memory', async () => {
  const { finding } = await runTarget({
    module: new URL('bad-target.ts', import.meta.url).href,
    seed: BAD_SEEDS.hoards,
    from: 0,
    frames: 100,
    seconds: 600,
  });
  assert.equal(finding?.frame, 5);
  assert.match(finding.message, /memory/);
});

for (const name of ['codec', 'disk'] as const) {
  test(`the ${name} target rejects or accepts every mutated input, and repeats its outcomes`, async () => {
    const job = { module: TARGETS[name], seed: 3, from: 0, frames: 60, seconds: 600 };
    const [first, second] = await Promise.all([runTarget(job), runTarget(job)]);
    assert.equal(first.finding, null);
    assert.equal(first.rejected + first.accepted, job.frames);
    assert.ok(first.rejected > 0 && first.accepted > 0);
    assert.equal(second.rejected, first.rejected);
  });
}
