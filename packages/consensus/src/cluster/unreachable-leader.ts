/**
 * Replaces a leader to which the other voters cannot connect.
 *
 * Heartbeats and their responses use connections that the leader has opened, so the leader keeps its quorum even if its
 * proxy or firewall accepts no connection. No follower or client can then write. The leader notices this because the
 * followers' periodic status reports, which they send on connections of their own, are missing.
 *
 * If leader A transfers to B, B campaigns in a higher term, which deposes A even if B cannot win. A therefore first
 * looks for a voter that cannot reach A, but does reach a quorum. If there is no such voter, A stays the leader.
 */

import { BackgroundTask } from '../base/background-task.ts';
import { withTimeout } from '../base/deadline.ts';
import type { Environment } from '../base/environment.ts';
import { ConsensusError } from '../base/errors.ts';
import { callPeer, type MethodName, type RequestOf, type ResponseOf } from '../codec/rpc/methods.ts';
import type { NodeId } from '../core/ids.ts';
import { voterIds } from '../core/membership/membership.ts';
import { isQuorum } from '../core/quorum.ts';
import type { Group } from '../engine/group.ts';
import type { Peers } from '../engine/replication/peers.ts';
import type { ClusterView } from './cluster-view.ts';
import type { LeaderWork } from './leader-work.ts';
import { electionPriority, hasQuorumOfReports, rankSuccessors } from './policies.ts';
import type { Reporter } from './reporter.ts';

export interface UnreachableLeaderDeps {
  readonly group: Group;
  readonly peers: Pick<Peers, 'connection'>;
  readonly reporter: Reporter;
  readonly leaderWork: Pick<LeaderWork, 'handOver'>;
  /** Returns how long reports may be missing, beyond an election timeout, because members report only that often. */
  readonly silenceMs: () => number;
}

export class UnreachableLeader {
  readonly #env: Environment;
  readonly #deps: UnreachableLeaderDeps;
  readonly #task: BackgroundTask;
  /**
   * When this leader began to lack the reports of a quorum, or last looked for a successor; `null` while a quorum
   * reports.
   */
  #silentSinceMs: number | null = null;

  constructor(env: Environment, deps: UnreachableLeaderDeps) {
    const { nodeId, clock, logger, stopSignal } = env;
    this.#env = env;
    this.#deps = deps;
    this.#task = new BackgroundTask(clock, (error) => {
      if (!stopSignal.aborted) {
        logger.warn({ nodeId, error }, 'failed to transfer leadership; retrying later if it is still needed');
      }
    });
  }

  /** Call once per heartbeat interval. `view` is `null` on a node that is not the leader. */
  tick(view: ClusterView | null): void {
    const { clock, config } = this.#env;
    if (view === null || hasQuorumOfReports(view)) {
      this.#silentSinceMs = null;
      return;
    }
    this.#silentSinceMs ??= clock.nowMs();
    if (clock.nowMs() - this.#silentSinceMs >= config.electionTimeoutMaxMs + this.#deps.silenceMs()) {
      this.#silentSinceMs = clock.nowMs();
      this.#task.run(() => this.#handOver(view));
    }
  }

  /**
   * Tells the leader whether this node reaches a quorum but not the leader. A node that recently gave up leadership for
   * being unreachable declines, so that leadership cannot go round in a circle.
   */
  async canTakeOver(leader: NodeId): Promise<boolean> {
    const { nodeId, config } = this.#env;
    const { group, reporter } = this.#deps;
    const report = reporter.report();
    const isUnfitToLead = !report.mayLead || electionPriority(report) < 0;
    if (isUnfitToLead || reporter.wasUnreachable) {
      return false;
    }
    const { membership } = group.status.membership;
    const reached = new Set([nodeId]);
    // A report with term 0 serves as a ping: every release responds to it, and ignores its content.
    const probe = async (id: NodeId): Promise<void> => {
      const ping = reporter.wireReport({ ...report, term: 0 });
      const response = await this.#call(id, 'report', ping, config.electionTimeoutMinMs);
      if (response !== null) {
        reached.add(id);
      }
    };
    await Promise.all([...voterIds(membership)].filter((id) => id !== nodeId).map(probe));
    return !reached.has(leader) && isQuorum(membership.configs, (id) => reached.has(id));
  }

  async #handOver(view: ClusterView): Promise<void> {
    const { nodeId, config, logger } = this.#env;
    const { group, reporter, leaderWork } = this.#deps;
    const { term } = group.core;
    const candidates = rankSuccessors(view).map(({ id }) => id);
    const timeoutMs = config.electionTimeoutMinMs + config.rpcTimeoutMs;
    const responses = await Promise.all(candidates.map((id) => this.#call(id, 'canTakeOver', {}, timeoutMs)));
    const successor = candidates.find((_id, position) => responses[position] === true);
    const stillLeads = group.core.isLeader && group.core.term === term;
    if (successor === undefined || !stillLeads) {
      return;
    }
    const advice = 'check its address, and any proxy or firewall in front of it';
    logger.warn(
      { nodeId, successor },
      `transferring leadership to node ${successor}, because the other voters cannot connect to node ${nodeId}: ${advice}`,
    );
    reporter.markUnreachable();
    await leaderWork.handOver(() => group.changes.transfer(successor, { timeoutMs: config.electionTimeoutMaxMs }));
  }

  /** Resolves with `null` if the call fails or times out. */
  async #call<Name extends MethodName>(
    id: NodeId,
    method: Name,
    request: RequestOf<Name>,
    timeoutMs: number,
  ): Promise<ResponseOf<Name> | null> {
    const { timers, stopSignal } = this.#env;
    const connection = this.#deps.peers.connection(id);
    if (connection === null) {
      return null;
    }
    return await withTimeout(timers, { timeoutMs, signal: stopSignal }, (signal) =>
      callPeer(connection, method, request, { signal, timeoutMs }).catch((error: unknown) => {
        if (signal.aborted || ConsensusError.is(error)) {
          return null;
        }
        throw error;
      }),
    );
  }
}
