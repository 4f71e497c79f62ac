/** Checks a history in a separate process, because the check can use a full core and a lot of memory. */
import { readFileSync } from 'node:fs';
import { operationsOf, parseHistory } from 'zlayer-consensus-testing/linearizability';
import { serveRpc } from '../../shared/rpc.ts';
import type { WorkloadChoice } from '../cli/arguments.ts';
import type { CheckReport } from '../report/result.ts';
import { loadWorkload } from '../workload.ts';
import type { CheckLimits } from './check-history.ts';

export interface CheckRequest extends CheckLimits {
  readonly historyFile: string;
  readonly workload: WorkloadChoice;
}

export type CheckCommands = { readonly check: { readonly params: CheckRequest; readonly result: CheckReport } };

serveRpc<CheckCommands>({
  async check(request) {
    const workload = await loadWorkload(request.workload);
    const operations = operationsOf(parseHistory(readFileSync(request.historyFile, 'utf8')));
    const startMs = performance.now();
    return { ...workload.checkHistory(operations, request), seconds: (performance.now() - startMs) / 1000 };
  },
});
