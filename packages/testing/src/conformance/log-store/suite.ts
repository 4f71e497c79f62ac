/** The contract of the `LogStore` port as runnable test cases. */

import { checkOptions } from 'zlayer-consensus/toolkit';
import { type ConformanceSuite, makeSuite } from '../conformance-suite.ts';
import { SUITE_OPTIONS, skipReasonFor } from '../fixture.ts';
import { UNTESTED_LOG_STORE } from '../port-members.ts';
import { batchChecks, reopenedBatchChecks } from './batch-cases.ts';
import type { LogStoreSuiteOptions } from './context.ts';
import { LogStoreContext } from './context.ts';
import { corruptionChecks } from './corruption-cases.ts';
import { crashChecks, crashPointChecks } from './crash-cases.ts';
import { faultChecks } from './fault-cases.ts';
import {
  crashedHistoryChecks,
  crashPointHistoryChecks,
  historyChecks,
  reopenedHistoryChecks,
} from './history-cases.ts';
import { readChecks, reopenedReadChecks } from './read-cases.ts';
import { reopenedShapeChecks, shapeChecks } from './shape-cases.ts';
import { lockChecks, reopenedWriteChecks, writeChecks } from './write-cases.ts';

/**
 * Creates the conformance suite for a `LogStore`. Each case runs on its own fixture.
 *
 * ```ts
 * const create = () => {
 *   const directory = mkdtempSync('/tmp/log-');
 *   return { make: () => new MyLogStore(directory), remove: () => rmSync(directory, { recursive: true }) };
 * };
 * runSuite(logStoreSuite({ create, persistent: true }), test);
 * ```
 *
 * Cases for crashes, disk errors, corruption and locking run only if `capabilities` declares support for them.
 * Otherwise they are listed in `notCovered`.
 */
export function logStoreSuite(options: LogStoreSuiteOptions): ConformanceSuite {
  checkOptions('logStoreSuite', options, { ...SUITE_OPTIONS, seed: true });
  return makeSuite(
    [
      { checks: shapeChecks, skipReason: null },
      { checks: readChecks, skipReason: null },
      { checks: writeChecks, skipReason: null },
      { checks: batchChecks, skipReason: null },
      { checks: historyChecks, skipReason: null },
      { checks: reopenedShapeChecks, skipReason: skipReasonFor(options) },
      { checks: reopenedReadChecks, skipReason: skipReasonFor(options) },
      { checks: reopenedWriteChecks, skipReason: skipReasonFor(options) },
      { checks: reopenedBatchChecks, skipReason: skipReasonFor(options) },
      { checks: reopenedHistoryChecks, skipReason: skipReasonFor(options) },
      { checks: lockChecks, skipReason: skipReasonFor(options, 'lock') },
      { checks: crashChecks, skipReason: skipReasonFor(options, 'crash') },
      { checks: crashedHistoryChecks, skipReason: skipReasonFor(options, 'crash') },
      { checks: crashPointChecks, skipReason: skipReasonFor(options, 'crash', 'crash-points') },
      { checks: crashPointHistoryChecks, skipReason: skipReasonFor(options, 'crash', 'crash-points') },
      { checks: faultChecks, skipReason: skipReasonFor(options, 'faults') },
      { checks: corruptionChecks, skipReason: skipReasonFor(options, 'corruption') },
    ],
    () => LogStoreContext.create(options),
    UNTESTED_LOG_STORE,
  );
}
