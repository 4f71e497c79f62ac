import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runTarget, type TargetResult } from '../../fuzz/run/run-target.ts';
import { TARGETS } from '../../fuzz/targets.ts';
import { BAD_SEEDS } from './bad-target.ts';

/** Short, for the one that never ends. */
const FRAME_MAX_MS = 500;

function runBad(how: keyof typeof BAD_SEEDS): Promise<TargetResult> {
  const module = new URL('bad-target.ts', import.meta.url).href;
  return runTarget({ module, seed: BAD_SEEDS[how], from: 10, frames: 100, seconds: 600 }, FRAME_MAX_MS);
}

test('a frame that is taken for something else is named, with its bytes', async () => {
  const { refused, finding } = await runBad('throws');
  assert.equal(refused, 5);
  assert.equal(finding?.frame, 15);
  assert.match(finding.message, /taken for something else\n {2}bytes: 010203/);
});

test('a frame that never ends is named', async () => {
  const { finding } = await runBad('hangs');
  assert.equal(finding?.frame, 15);
  assert.match(finding.message, /does not end/);
});

test('a frame that takes all memory is named', async () => {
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

for (const [name, module] of Object.entries(TARGETS)) {
  test(`damaged bytes of the ${name} are refused or understood`, async () => {
    const job = { module, seed: 3, from: 0, frames: 60, seconds: 600 };
    const [first, second] = await Promise.all([runTarget(job), runTarget(job)]);
    assert.equal(first.finding, null);
    assert.equal(first.refused + first.taken, job.frames);
    assert.ok(first.refused > 0 && first.taken > 0);
    // Of real nodes it also depends on the time what they still read of a stream.
    assert.ok(name === 'sockets' || second.refused === first.refused);
  });
}
