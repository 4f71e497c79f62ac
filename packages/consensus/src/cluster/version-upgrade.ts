/** The leader's activation of a request version, and of a cluster version, once all members support it. */

import { BackgroundTask } from '../base/background-task.ts';
import type { Environment } from '../base/environment.ts';
import type { NodeReport } from '../codec/rpc/node-report.ts';
import { encodeActivation, encodeUpgrade } from '../codec/session-bytes.ts';
import type { NodeId } from '../core/ids.ts';
import type { ReplicatedState } from '../engine/apply/replicated-state.ts';
import type { ClusterVersion } from '../engine/cluster-version.ts';
import type { Group } from '../engine/group.ts';
import type { Health } from '../engine/health.ts';
import type { ClusterView, MemberView } from './cluster-view.ts';
import { planVersion, type VersionPlan } from './policies.ts';

export interface VersionUpgradeDeps {
  readonly group: Group;
  readonly health: Health;
  readonly clusterVersion: ClusterVersion;
  readonly stateMachine: Pick<ReplicatedState, 'version' | 'requiredVersion' | 'clusterVersion'>;
}

export class VersionUpgrade {
  readonly #env: Environment;
  readonly #deps: VersionUpgradeDeps;
  readonly #task: BackgroundTask;
  readonly #requestVersion = new PlanConfirmation();
  readonly #clusterVersion = new PlanConfirmation();

  constructor(env: Environment, deps: VersionUpgradeDeps) {
    const { nodeId, clock, logger, stopSignal } = env;
    this.#env = env;
    this.#deps = deps;
    this.#task = new BackgroundTask(clock, (error) => {
      if (!stopSignal.aborted) {
        logger.warn({ nodeId, error }, 'failed to activate a new version; retrying later if it is still needed');
      }
    });
  }

  /** Call for each report that the leader accepts. */
  onReport(from: NodeId): void {
    this.#requestVersion.onReport(from);
    this.#clusterVersion.onReport(from);
  }

  /** Call once per heartbeat interval. `view` is `null` on a node that is not the leader. */
  tick(view: ClusterView | null): void {
    const { health, stateMachine } = this.#deps;
    // The host of a replica decides both versions.
    if (view === null || stateMachine.requiredVersion !== undefined) {
      this.#requestVersion.reset();
      this.#clusterVersion.reset();
      health.withdraw('VERSION_BLOCKED');
      return;
    }
    this.#upgradeCluster(view);
    this.#upgradeRequests(view);
  }

  #upgradeCluster(view: ClusterView): void {
    const { nodeId, config, logger } = this.#env;
    const { group, clusterVersion, stateMachine } = this.#deps;
    const wanted = ({ protocolVersion = 1 }: NodeReport): number => Math.min(protocolVersion, clusterVersion.requested);
    const version = this.#clusterVersion.confirm(view, planVersion(view, stateMachine.clusterVersion, wanted));
    if (version !== null) {
      this.#task.run(async () => {
        await group.proposals.add(encodeUpgrade(version), { timeoutMs: config.proposeTimeoutMs }, () => null);
        logger.info(
          { nodeId, version },
          `activated cluster version ${version}; earlier releases of the library are now refused`,
        );
      }, config.electionTimeoutMaxMs);
    }
  }

  #upgradeRequests(view: ClusterView): void {
    const { nodeId, config, logger } = this.#env;
    const { group, health, stateMachine } = this.#deps;
    const plan = planVersion(view, stateMachine.version);
    // A member that was just added, or that just learned of this leader, has not had time to send its first report.
    const isKnown = ({ health, report, healthAgeMs }: MemberView): boolean =>
      report !== null || health === 'unreachable' || healthAgeMs >= config.electionTimeoutMinMs;
    const blockers = plan.type === 'blocked' ? plan.blockers.filter(isKnown) : [];
    if (blockers.length > 0) {
      health.state('VERSION_BLOCKED', versionBlockedMessage(stateMachine.version, blockers));
    } else {
      health.withdraw('VERSION_BLOCKED');
    }
    const version = this.#requestVersion.confirm(view, plan);
    if (version !== null) {
      this.#task.run(async () => {
        await group.proposals.add(encodeActivation(version), { timeoutMs: config.proposeTimeoutMs }, () => null);
        logger.info({ nodeId, version }, `activated request version ${version}, which all members support`);
      }, config.electionTimeoutMaxMs);
    }
  }
}

/** A report outlives its process, which may be restarting with an older release, so all members must report again. */
class PlanConfirmation {
  /** While all reports allow a new version: the members that have reported since that was first seen. */
  #confirmedBy: Set<NodeId> | null = null;

  onReport(from: NodeId): void {
    this.#confirmedBy?.add(from);
  }

  reset(): void {
    this.#confirmedBy = null;
  }

  /** Returns the version to activate now, or `null`. */
  confirm(view: ClusterView, plan: VersionPlan): number | null {
    if (plan.type !== 'activate' || view.isChanging) {
      this.reset();
      return null;
    }
    this.#confirmedBy ??= new Set([view.leaderId]);
    if (!view.members.every(({ id }) => this.#confirmedBy?.has(id))) {
      return null;
    }
    this.reset();
    return plan.version;
  }
}

function versionBlockedMessage(version: number, blockers: readonly MemberView[]): string {
  const causes = blockers.map(({ id, health, report }) =>
    health === 'unreachable' || report === null
      ? `node ${id} is unreachable`
      : `node ${id} supports only up to version ${report.maxVersion}`,
  );
  return `the cluster stays at request version ${version} because ${causes.join(', ')}: upgrade, restart or remove these members`;
}
