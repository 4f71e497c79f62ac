import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';

const { command, effect, define } = appBuilder(() => ({}));
const EFFECTS_PER_COMMAND = 500;

// A node remembers the keys of the last 10,000 to 20,000 completed effects.
for (const laterCount of [10_500, 20_500]) {
  test(`a duplicate outcome is not reported as a difference after ${laterCount} other effects`, async () => {
    const attempts: (() => void)[] = [];
    const slow = effect({ timeoutMs: 3_600_000, run: () => new Promise<void>((succeed) => attempts.push(succeed)) });
    const fast = effect({ concurrency: EFFECTS_PER_COMMAND, run: () => undefined });
    const begin = command({ run: (_state, _input, { emit }) => void emit(slow, undefined) });
    const flood = command({
      run(_state, _input, { emit }) {
        for (let count = 0; count < EFFECTS_PER_COMMAND; count += 1) {
          emit(fast, undefined);
        }
      },
    });
    const app = define({ commands: { begin, flood }, effects: { slow, fast } });
    const cluster = await startTestCluster({ app });
    const first = await cluster.leader();
    const untilCompleted = () =>
      cluster.until(() => first.metrics().app?.effects.every(({ pending }) => pending === 0) === true);
    await cluster.run(first.commands.begin());
    await cluster.until(() => attempts.length === 1);
    await cluster.run(first.transferLeadership(null, { timeoutMs: 20_000 }));
    await cluster.until(() => attempts.length === 2);
    attempts[1]?.();
    for (let count = 0; count < laterCount; count += EFFECTS_PER_COMMAND) {
      await cluster.run(first.commands.flood());
      await untilCompleted();
    }

    const { lastLogIndex } = first.metrics();
    attempts[0]?.();
    await cluster.until(() => first.metrics().lastLogIndex > lastLogIndex);
    // An upgrade fails if a node has reported a difference.
    await cluster.upgrade({ app });
    assert.equal(attempts.length, 2);
  });
}
