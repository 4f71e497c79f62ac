import { reportOf } from '../run/check-history.ts';
import { readDigests } from '../run/state-checks.ts';
import type { Workload } from '../workload.ts';
import { LockClients } from './lock-clients.ts';
import { checkLocks, type LockInput } from './lock-history.ts';

export const workload: Workload<LockInput, null> = {
  // Lock clients discover the nodes themselves, and connect through the peer port, as an application's clients do.
  startClients: (setup, history) => new LockClients(setup, history),
  checkHistory(operations) {
    const reason = checkLocks(operations).slice(0, 10).join('; ') || null;
    return reportOf(operations.length, reason === null ? 'exclusive' : 'violation', reason);
  },
  readReplicas: readDigests,
};
