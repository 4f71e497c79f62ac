/** A word to whoever changed the voters when none of them may fail any more. */

import type { Runtime } from '../engine/runtime.ts';
import { spareVoters } from './fault-tolerance.ts';

export function reportSpareVoters(runtime: Runtime): void {
  const { nodeId, logger, config } = runtime.host;
  const metrics = runtime.metrics();
  const voters = metrics.membership.membership.configs.at(-1) ?? [];
  const spare = spareVoters(metrics, config);
  if (spare === null || voters.length === 1 || spare > 0) {
    return;
  }
  logger.warn({ nodeId, voters }, 'no further voter may fail: add one, or repair those that do not answer');
}
