import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { ConformanceSuite } from '../../src/conformance/conformance-suite.ts';
import type { FixtureCapability } from '../../src/conformance/fixture.ts';
import { snapshotStoreSuite } from '../../src/conformance/snapshot-store/suite.ts';
import { expectCaught, failingCases } from './failing-cases.ts';
import { JournalSnapshotStore, journalSnapshotFixture } from './journal-snapshot-store.ts';
import { SNAPSHOT_MUTANTS } from './snapshot-mutants.ts';

const CAPABILITIES: readonly FixtureCapability[] = ['crash', 'crash-points', 'faults', 'corruption', 'lock'];

describe('snapshotStoreSuite with crashes, disk errors and corruption', () => {
  test('passes a correct store', async () => {
    assert.deepEqual(await failingCases(suiteFor(JournalSnapshotStore)), []);
  });

  for (const [name, { Store, caughtBy }] of Object.entries(SNAPSHOT_MUTANTS)) {
    test(`catches a store that ${name}`, () => expectCaught(suiteFor(Store), caughtBy));
  }

  test('has a broken store for every case that needs a capability', () => {
    const optional = suiteFor(JournalSnapshotStore, []).notCovered.map(({ name }) => name);
    const caught = new Set(Object.values(SNAPSHOT_MUTANTS).flatMap(({ caughtBy }) => caughtBy));
    assert.ok(optional.length > 15);
    assert.deepEqual(
      optional.filter((name) => !caught.has(name)),
      [],
    );
  });
});

function suiteFor(Store: typeof JournalSnapshotStore, capabilities = CAPABILITIES): ConformanceSuite {
  return snapshotStoreSuite({ persistent: true, capabilities, create: () => journalSnapshotFixture(Store) });
}
