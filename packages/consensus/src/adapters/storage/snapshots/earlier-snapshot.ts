/**
 * Release 0.3.0 kept a second, earlier snapshot and the log since it. A node removes both once its state has loaded.
 * Until then, the file shows that the log reaches back to requests that the deployed code may apply differently.
 */

import { CORRUPTION_HINT } from '../../../base/errors.ts';
import type { RecoveryProblem } from '../../../base/storage/recovery-plan.ts';

export const EARLIER_SNAPSHOT_FILE = 'earlier-snapshot';

/** Why a node does not start with that file but without an intact snapshot. */
export const ONLY_EARLIER_SNAPSHOT: RecoveryProblem = {
  type: 'gap',
  index: null,
  message: 'there is no intact snapshot, only the earlier one that release 0.3.0 kept',
  remedy: `put the snapshot back, or remove snapshots/${EARLIER_SNAPSHOT_FILE} to replay the log if it begins at entry 1, or ${CORRUPTION_HINT}`,
};
