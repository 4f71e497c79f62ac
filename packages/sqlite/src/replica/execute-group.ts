/** Runs what waits as one group, in the way that its kind needs. */
import type { Executed, Replica } from './replica.ts';
import { ORDINARY, type WaitingTransaction } from './waiting-transaction.ts';

/** `applied`: how far this node has applied the log. Of transactions that are run alone there may be one only. */
export function executeGroup(replica: Replica, group: readonly WaitingTransaction[], applied: Uint8Array): Executed {
  const [first] = group;
  const { isMigration, turnMs, addPages } = first?.kind ?? ORDINARY;
  if (addPages !== null) {
    return replica.executeWithPages(addPages, applied, turnMs);
  }
  const runs = group.map(({ run }) => run);
  return replica.execute(runs, applied, { turnMs, enforcesForeignKeys: !isMigration });
}
