/** Turns the result of checking a history into its report. */
import { writeFileSync } from 'node:fs';
import {
  checkLinearizability,
  type Model,
  type Operation,
  renderTimeline,
} from 'zlayer-consensus-testing/linearizability';
import type { CheckReport } from '../report/result.ts';

export type HistoryReport = Omit<CheckReport, 'seconds'>;

export interface CheckLimits {
  readonly violationFile: string;
  readonly limitMs: number;
}

export function checkModel<Input, Output, State>(
  history: readonly Operation<Input, Output>[],
  model: Model<Input, Output, State>,
  { violationFile, limitMs }: CheckLimits,
): HistoryReport {
  const deadlineMs = performance.now() + limitMs;
  const result = checkLinearizability(history, model, { isOverdue: () => performance.now() > deadlineMs });
  const { operations, partitions, steps } = result.statistics;
  const report = { operations, partitions, steps, verdict: result.verdict };
  if (result.verdict !== 'violation') {
    return { ...report, reason: result.verdict === 'undecided' ? result.reason : null, violationFile: null };
  }
  writeFileSync(violationFile, renderTimeline(result.violation, { title: 'Chaos: not linearizable' }));
  return { ...report, reason: `not linearizable: ${result.violation.partition}`, violationFile };
}

/** Returns the report of a check that reads each operation once. */
export function reportOf(operations: number, verdict: CheckReport['verdict'], reason: string | null): HistoryReport {
  return { operations, partitions: 1, steps: operations, verdict, reason, violationFile: null };
}
