/** Reports the awake groups that are running out of room for idempotency keys, in the health of their host. */

import { labelOf } from '../catalogue/names.ts';
import type { MonitorDeps } from './host-report.ts';

export const KEYS_NEARLY_FULL = 'KEYS_NEARLY_FULL';

export function updateFullKeys({
  node,
  replicas,
  catalogue,
}: Pick<MonitorDeps, 'node' | 'replicas' | 'catalogue'>): void {
  for (const { group, handle } of replicas.awake.values()) {
    const reason = handle.health.read().reasons.find(({ code }) => code === KEYS_NEARLY_FULL);
    const record = reason && catalogue.state.groups.get(group);
    if (reason !== undefined && record !== undefined) {
      node.health.state(KEYS_NEARLY_FULL, `in ${labelOf(record)}, and possibly in others, ${reason.message}`);
      return;
    }
  }
  node.health.withdraw(KEYS_NEARLY_FULL);
}
