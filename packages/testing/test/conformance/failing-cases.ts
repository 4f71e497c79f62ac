/** Runs a conformance suite against a deliberately broken adapter. */
import assert from 'node:assert/strict';
import type { ConformanceSuite } from '../../src/conformance/conformance-suite.ts';

/** Returns the names of the failed cases, in suite order. */
export async function failingCases(suite: ConformanceSuite): Promise<string[]> {
  const failed: string[] = [];
  for (const { name, run } of suite) {
    await run().catch(() => failed.push(name));
  }
  return failed;
}

/** Asserts that the adapter fails each of the named cases. */
export async function expectCaught(suite: ConformanceSuite, caughtBy: readonly string[]): Promise<void> {
  const cases = suite.cases.filter(({ name }) => caughtBy.includes(name));
  assert.equal(cases.length, caughtBy.length, 'caughtBy names a case that does not exist');
  for (const { name, run } of cases) {
    await assert.rejects(run, `'${name}' did not fail`);
  }
}
