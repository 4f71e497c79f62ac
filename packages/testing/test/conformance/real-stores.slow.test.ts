/**
 * Runs every case of the storage suites on a real store. A title starts with the suite and the capability that the case
 * needs, so that a mutant in `tools/mutants/table/stores.ts` can select the cases that must catch it.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { msgpackCodec } from 'zlayer-consensus';
import { MemSnapshotStore } from 'zlayer-consensus/storage/memory';
import { DurableKv } from '../../../../test/support/durable-kv.ts';
import type { KvRequest, KvResponse, KvState } from '../../../../test/support/kv.ts';
import { skippedCases } from '../../../../test/support/skipped-cases.ts';
import { SimulatedFixture } from '../../../consensus/test/adapters/storage/snapshots/simulated-fixture.ts';
import { diskFixture, MemoryFixture } from '../../../consensus/test/adapters/storage/wal/conformance-fixtures.ts';
import { LMDB_SUITE_OPTIONS } from '../../../lmdb/test/state/conformance-fixture.ts';
import {
  type CapabilityOptions,
  type ConformanceSuite,
  type FixtureCapability,
  logStoreSuite,
  runSuite,
  type StateMachineFixture,
  snapshotStoreSuite,
  stateMachineSuite,
} from '../../src/conformance/index.ts';
import { StateDisk } from '../../src/simulated/disk/sim-disk.ts';
import { FaultSwitch } from '../support/fault-switch.ts';

const CAPABILITIES: readonly FixtureCapability[] = ['lock', 'crash', 'crash-points', 'faults', 'corruption'];

runByCapability('log store', (options, added) =>
  logStoreSuite({ ...options, create: added === 'lock' ? diskFixture : () => new MemoryFixture(8 * 1024 * 1024) }),
);

runByCapability('snapshot store', (options, added) => {
  // `FileSnapshotStore` has no lock of its own: that of the log protects its directory.
  const lockingFixture = () => {
    const store = new MemSnapshotStore();
    return { make: () => store };
  };
  return snapshotStoreSuite({
    ...options,
    create: added === 'lock' ? lockingFixture : () => new SimulatedFixture({ blockBytes: 30_000 }),
  });
});

runByCapability('state machine', (options, added) =>
  // LMDB cannot run on a simulated disk, unlike the state machine of the simulator.
  added === 'basic' || added === 'lock'
    ? stateMachineSuite({ ...LMDB_SUITE_OPTIONS, ...options })
    : stateMachineSuite<KvRequest, KvResponse>({
        ...options,
        codec: msgpackCodec(),
        makeRequest: (value) => ({
          callId: value,
          operation: 'set',
          key: `r${value}`,
          value,
          expected: null,
          padding: 0,
        }),
        makeFailingRequest: null,
        create: simulatedStateFixture,
      }),
);

/** Declares one capability after the other, and registers the cases that each adds. */
function runByCapability(
  title: string,
  createSuite: (options: CapabilityOptions, added: FixtureCapability | 'basic') => ConformanceSuite,
): void {
  const registered = new Set<string>();
  for (const [count, added] of (['basic', ...CAPABILITIES] as const).entries()) {
    const { cases } = createSuite({ persistent: true, capabilities: CAPABILITIES.slice(0, count) }, added);
    runSuite(
      cases.filter(({ name }) => !registered.has(name)),
      (name, run) => {
        registered.add(name);
        test(`${title}, ${added}: ${name}`, run);
      },
    );
  }
  test(`${title}: every case is registered, under a unique name`, () => {
    const suite = createSuite({ persistent: true }, 'basic');
    assert.equal(registered.size, suite.cases.length + skippedCases(suite).length);
  });
}

function simulatedStateFixture(): StateMachineFixture<KvRequest, KvResponse> {
  let faults = new FaultSwitch();
  let disk = new StateDisk<KvState>(faults);
  let machine: DurableKv;
  return {
    make: () => {
      machine = new DurableKv(disk);
      return machine;
    },
    readState: () => machine.state,
    // The crashed machine keeps the old disk, so that its later writes are lost.
    crash: (seed) => {
      disk.crash(seed % 2 === 0);
      const { saved } = disk;
      faults = new FaultSwitch();
      disk = new StateDisk(faults);
      disk.rollBack(saved);
    },
    freezeAfter: (operations) => faults.freezeAfter(operations),
    failNext: (fault) => faults.failNext(fault),
    clearFaults: () => faults.clearFaults(),
  };
}
