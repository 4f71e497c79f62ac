/** The contract of the `SnapshotStore` port as runnable test cases. */

import { checkOptions } from 'zlayer-consensus/toolkit';
import { type ConformanceSuite, makeSuite } from '../conformance-suite.ts';
import { SUITE_OPTIONS, skipReasonFor } from '../fixture.ts';
import { UNTESTED_SNAPSHOT_STORE } from '../port-members.ts';
import { reopenedSnapshotChecks, resumeChecks, snapshotChecks, snapshotLockChecks } from './basic-cases.ts';
import { SnapshotStoreContext, type SnapshotStoreSuiteOptions } from './context.ts';
import { snapshotCorruptionChecks } from './corruption-cases.ts';
import { snapshotCrashChecks, snapshotCrashPointChecks } from './crash-cases.ts';
import { snapshotFaultChecks } from './fault-cases.ts';
import { reopenedVerdictChecks, verdictChecks, verdictCrashChecks } from './verdict-cases.ts';

/**
 * Creates the conformance suite for a `SnapshotStore`. Each case runs on its own fixture.
 *
 * Cases for crashes, disk errors, corruption and locking run only if `capabilities` declares support for them.
 * Otherwise they are listed in `notCovered`.
 */
export function snapshotStoreSuite(options: SnapshotStoreSuiteOptions): ConformanceSuite {
  checkOptions('snapshotStoreSuite', options, SUITE_OPTIONS);
  return makeSuite(
    [
      { checks: snapshotChecks, skipReason: null },
      { checks: resumeChecks, skipReason: null },
      { checks: reopenedSnapshotChecks, skipReason: skipReasonFor(options) },
      { checks: verdictChecks, skipReason: null },
      { checks: reopenedVerdictChecks, skipReason: skipReasonFor(options) },
      { checks: verdictCrashChecks, skipReason: skipReasonFor(options, 'crash') },
      { checks: snapshotLockChecks, skipReason: skipReasonFor(options, 'lock') },
      { checks: snapshotCrashChecks, skipReason: skipReasonFor(options, 'crash') },
      { checks: snapshotCrashPointChecks, skipReason: skipReasonFor(options, 'crash', 'crash-points') },
      { checks: snapshotFaultChecks, skipReason: skipReasonFor(options, 'faults') },
      { checks: snapshotCorruptionChecks, skipReason: skipReasonFor(options, 'corruption') },
    ],
    () => SnapshotStoreContext.create(options),
    UNTESTED_SNAPSHOT_STORE,
  );
}
