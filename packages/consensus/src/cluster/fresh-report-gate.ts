import type { NodeId } from '../core/ids.ts';
import type { ClusterView } from './cluster-view.ts';
import type { VersionPlan } from './policies.ts';

/**
 * Delays an activation until every member has reported again. B may have reported version 2, and be restarting with a
 * release that has only version 1 when C's report completes the set. Activating version 2 then would lock B out.
 */
export class FreshReportGate {
  /** The members that have reported since an activation became possible; `null` while none is possible. */
  #reportedBy: Set<NodeId> | null = null;

  onReport(from: NodeId): void {
    this.#reportedBy?.add(from);
  }

  reset(): void {
    this.#reportedBy = null;
  }

  /** Returns the version to activate now, or `null`. */
  versionToActivate(view: ClusterView, plan: VersionPlan): number | null {
    if (plan.type !== 'activate' || view.isChanging) {
      this.reset();
      return null;
    }
    this.#reportedBy ??= new Set([view.leaderId]);
    if (!view.members.every(({ id }) => this.#reportedBy?.has(id))) {
      return null;
    }
    this.reset();
    return plan.version;
  }
}
