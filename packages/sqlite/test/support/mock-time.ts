import type { TestContext } from 'node:test';

/** Replaces `nowMs` and `after` of src/system/pause.ts until the test ends. The returned function advances both. */
export function mockTime(t: TestContext): (milliseconds: number) => void {
  let nowMs = 0;
  t.mock.timers.enable({ apis: ['setTimeout'] });
  t.mock.method(performance, 'now', () => nowMs);
  return (milliseconds) => {
    nowMs += milliseconds;
    t.mock.timers.tick(milliseconds);
  };
}
