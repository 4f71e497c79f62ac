import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { ConformanceSuite } from '../../src/conformance/conformance-suite.ts';
import type { FixtureCapability } from '../../src/conformance/fixture.ts';
import { logStoreSuite } from '../../src/conformance/log-store/suite.ts';
import { expectCaught, failingCases } from './failing-cases.ts';
import { JOURNAL_CRASH_MUTANTS } from './journal-crash-mutants.ts';
import { JOURNAL_FAULT_MUTANTS } from './journal-fault-mutants.ts';
import { JournalLogStore, journalFixture } from './journal-log-store.ts';

const CAPABILITIES: readonly FixtureCapability[] = ['crash', 'crash-points', 'faults', 'corruption', 'lock'];
const MUTANTS = { ...JOURNAL_CRASH_MUTANTS, ...JOURNAL_FAULT_MUTANTS };

describe('logStoreSuite with crashes, disk errors and corruption', () => {
  test('passes a correct store', async () => {
    assert.deepEqual(await failingCases(suiteFor(JournalLogStore)), []);
  });

  test('passes a correct store with other history seeds', async () => {
    for (const seed of [1000, 2000]) {
      const { cases } = suiteFor(JournalLogStore, { seed });
      const histories = cases.filter(({ name }) => name.includes('random histories'));
      assert.equal(histories.length, 4);
      for (const { run } of histories) {
        await run();
      }
    }
  });

  for (const [name, { Store, caughtBy }] of Object.entries(MUTANTS)) {
    test(`catches a store that ${name}`, () => expectCaught(suiteFor(Store), caughtBy));
  }

  test('has a broken store for every case that needs a capability', () => {
    const optional = suiteFor(JournalLogStore, { capabilities: [] }).notCovered.map(({ name }) => name);
    const caught = new Set(Object.values(MUTANTS).flatMap(({ caughtBy }) => caughtBy));
    assert.ok(optional.length > 25);
    assert.deepEqual(
      optional.filter((name) => !caught.has(name)),
      [],
    );
  });

  test('reports a seed that reproduces a failed history', async () => {
    const [mutant] = Object.values(JOURNAL_CRASH_MUTANTS);
    assert.ok(mutant !== undefined);
    const failures: string[] = [];
    let seed = 77;
    for (let run = 0; run < 3; run += 1) {
      const history = suiteFor(mutant.Store, { seed }).cases.find(({ name }) =>
        name.includes('random histories with crashes'),
      );
      await history?.run().catch((error: Error) => failures.push(error.message));
      seed = Number(/`seed: (\d+)`/.exec(failures.at(-1) ?? '')?.[1]);
    }
    assert.equal(failures.length, 3);
    assert.equal(new Set(failures).size, 1, 'the same seed failed in different ways');
  });
});

function suiteFor(
  Store: typeof JournalLogStore,
  options: { readonly seed?: number; readonly capabilities?: readonly FixtureCapability[] } = {},
): ConformanceSuite {
  return logStoreSuite({
    persistent: true,
    capabilities: CAPABILITIES,
    create: () => journalFixture(Store),
    ...options,
  });
}
