/** The contract of the `StateMachine` port as runnable test cases. */

import { checkOptions, FUNCTION, POSITIVE, required } from 'zlayer-consensus/toolkit';
import { type CheckGroup, type ConformanceSuite, makeSuite } from '../conformance-suite.ts';
import { type FixtureCapability, SUITE_OPTIONS, skipReasonFor } from '../fixture.ts';
import { UNTESTED_STATE_MACHINE } from '../port-members.ts';
import { applyChecks, failingApplyChecks, reopenedApplyChecks } from './apply-cases.ts';
import { StateMachineContext, type StateMachineSuiteOptions } from './context.ts';
import { stateCrashChecks, stateCrashPointChecks, stateFaultChecks, stateLockChecks } from './crash-cases.ts';
import { reopenedRestoreChecks, restoreChecks, snapshotViewChecks, stateChecksumChecks } from './snapshot-cases.ts';

/**
 * Creates the conformance suite for a `StateMachine`. Each case runs on its own fixtures. Run it with your own requests
 * to check that `apply` is deterministic and that snapshots capture the whole state.
 */
export function stateMachineSuite<Request, Response>(
  options: StateMachineSuiteOptions<Request, Response>,
): ConformanceSuite {
  checkOptions('stateMachineSuite', options, {
    ...SUITE_OPTIONS,
    codec: true,
    makeRequest: required(FUNCTION),
    makeFailingRequest: true,
    manyRequests: POSITIVE,
  });
  const skipReason = (...needed: readonly FixtureCapability[]): string | null =>
    options.persistent ? skipReasonFor(options, ...needed) : 'the state machine is not durable (persistent: false)';
  const cannotFail =
    options.makeFailingRequest === null ? 'the state machine has no failing request (makeFailingRequest: null)' : null;
  const groups: CheckGroup<StateMachineContext<Request, Response>>[] = [
    { checks: applyChecks, skipReason: null },
    { checks: failingApplyChecks, skipReason: cannotFail },
    { checks: snapshotViewChecks, skipReason: null },
    { checks: restoreChecks, skipReason: null },
    { checks: stateChecksumChecks, skipReason: null },
    { checks: reopenedApplyChecks, skipReason: skipReason() },
    { checks: reopenedRestoreChecks, skipReason: skipReason() },
    { checks: stateLockChecks, skipReason: skipReason('lock') },
    { checks: stateCrashChecks, skipReason: skipReason('crash') },
    { checks: stateCrashPointChecks, skipReason: skipReason('crash', 'crash-points') },
    { checks: stateFaultChecks, skipReason: skipReason('faults') },
  ];
  return makeSuite(groups, () => StateMachineContext.create(options), UNTESTED_STATE_MACHINE);
}
