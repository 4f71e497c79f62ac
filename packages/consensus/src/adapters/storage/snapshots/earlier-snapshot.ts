/**
 * A directory of release 0.3.0 has a file with a second, earlier snapshot, and the log from that snapshot on. That log
 * may hold old requests that the deployed code would apply differently. A node removes the file and
 * those log entries once its state has loaded.
 */

import { CORRUPTION_HINT } from '../../../base/errors.ts';
import type { RecoveryProblem } from '../../../base/storage/recovery-plan.ts';

export const EARLIER_SNAPSHOT_FILE = 'earlier-snapshot';

/** The problem that prevents a node from starting if it has `EARLIER_SNAPSHOT_FILE` but no intact current snapshot. */
export const ONLY_EARLIER_SNAPSHOT: RecoveryProblem = {
  type: 'gap',
  index: null,
  message: 'there is no intact snapshot, only the earlier one that release 0.3.0 kept',
  remedy: `put the snapshot back, or remove snapshots/${EARLIER_SNAPSHOT_FILE} to replay the log if it begins at entry 1, or ${CORRUPTION_HINT}`,
};
