/** Reports the groups whose writes wait because the wall clocks of their hosts are evenly split. */

import type { MonitorDeps } from './host-report.ts';

export const GROUPS_CLOCK_SKEW = 'GROUPS_CLOCK_SKEW';

/** Groups on the same hosts have the same problem. The warning describes at most this many different ones. */
const DESCRIBED_MAX = 3;

/** Updates the host's warning for the groups that it leads. `accept-clock-jump` is no remedy: it reaches no group. */
export function reportSplitClocks({ node, replicas }: Pick<MonitorDeps, 'node' | 'replicas'>): void {
  const problems = new Set([...replicas.awake.values()].flatMap(({ handle }) => handle.clockProblem ?? []));
  if (problems.size === 0) {
    node.health.withdraw(GROUPS_CLOCK_SKEW);
    return;
  }
  const causes = [...problems].sort().slice(0, DESCRIBED_MAX).join('. Others wait because ');
  node.health.state(GROUPS_CLOCK_SKEW, `writes to groups that host ${node.env.nodeId} leads wait because ${causes}`);
}
