/** Checks a history in a separate process, because the check can use a full core and a lot of memory. */
import { readFileSync, writeFileSync } from 'node:fs';
import {
  checkLinearizability,
  keyValueModel,
  operationsOf,
  parseHistory,
  renderTimeline,
} from 'zlayer-consensus-testing';
import { serveRpc } from '../../shared/rpc.ts';
import type { WorkloadChoice } from '../cli/arguments.ts';
import type { ClientInput, ClientOutput } from '../client/protocol.ts';
import type { LockInput } from '../locks/lock-history.ts';
import { checkLocks } from '../locks/lock-history.ts';
import type { CheckReport } from '../report/result.ts';
import { monotonicMs } from '../support/monotonic.ts';

export interface CheckRequest {
  readonly historyFile: string;
  readonly workload: WorkloadChoice;
  readonly violationFile: string;
  readonly limitMs: number;
}

export type CheckCommands = { readonly check: { readonly params: CheckRequest; readonly result: CheckReport } };

serveRpc<CheckCommands>({
  check: async (request) => (request.workload === 'locks' ? checkLockHistory(request) : checkKeys(request)),
});

function checkKeys({ historyFile, violationFile, limitMs }: CheckRequest): CheckReport {
  const events = parseHistory<ClientInput, ClientOutput>(readFileSync(historyFile, 'utf8'));
  const startMs = monotonicMs();
  const result = checkLinearizability(operationsOf(events), keyValueModel(), {
    isOverdue: () => monotonicMs() - startMs > limitMs,
  });
  const seconds = (monotonicMs() - startMs) / 1000;
  const { operations, partitions, steps } = result.statistics;
  const report = { operations, partitions, steps, seconds };
  if (result.verdict !== 'violation') {
    const reason = result.verdict === 'undecided' ? result.reason : null;
    return { ...report, verdict: result.verdict, reason, violationFile: null };
  }
  writeFileSync(violationFile, renderTimeline(result.violation, { title: 'Chaos: not linearizable' }));
  return { ...report, verdict: 'violation', reason: result.violation.partition, violationFile };
}

function checkLockHistory({ historyFile }: CheckRequest): CheckReport {
  const operations = operationsOf(parseHistory<LockInput, null>(readFileSync(historyFile, 'utf8')));
  const startMs = monotonicMs();
  const found = checkLocks(operations);
  const seconds = (monotonicMs() - startMs) / 1000;
  const report = {
    operations: operations.length,
    partitions: 1,
    steps: operations.length,
    seconds,
    violationFile: null,
  };
  const reason = found.length === 0 ? null : found.slice(0, 10).join('; ');
  return { ...report, verdict: reason === null ? 'exclusive' : 'violation', reason };
}
