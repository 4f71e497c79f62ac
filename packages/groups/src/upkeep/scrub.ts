/**
 * Slowly verifies all replicas on a host, so that corruption is found while other copies are intact. No replica is
 * woken.
 */

import { ConsensusError } from 'zlayer-consensus';
import { handleOf } from 'zlayer-consensus/extension';
import { labelOf } from '../catalogue/names.ts';
import type { SharedLog } from '../log/shared-log.ts';
import type { ReplicaId } from '../replicas/shared-network.ts';
import type { Kinds } from '../routing/kinds.ts';
import { type LocalReplicaDeps, replicaContext } from '../routing/local-replica.ts';

export interface ScrubDeps extends LocalReplicaDeps {
  readonly log: SharedLog;
  readonly kinds: Kinds;
  /** The duration of one pass over all replicas. */
  readonly intervalMs: number;
}

export class Scrub {
  readonly #deps: ScrubDeps;
  /** The groups that the current pass has yet to verify. */
  #remaining: number[] = [];
  #pauseMs = 0;
  #dueMs = 0;

  constructor(deps: ScrubDeps) {
    this.#deps = deps;
    // Creates the counter with the value 0, because an alert on its increase needs a sample from before the first
    // failure.
    handleOf(deps.node).env.observer.count('scrub.failed', 0);
  }

  /** Verifies the replicas that are due. If a verification throws, that replica is verified again in the next pass. */
  async run(): Promise<void> {
    const { clock, observer } = handleOf(this.#deps.node).env;
    const nowMs = clock.nowMs();
    if (this.#remaining.length === 0 && this.#dueMs <= nowMs) {
      this.#beginPass(nowMs);
    }
    while (this.#dueMs <= nowMs) {
      const group = this.#remaining.pop();
      if (group === undefined) {
        return;
      }
      this.#dueMs += this.#pauseMs;
      let isIntact = false;
      try {
        isIntact = await this.#verify(group);
      } finally {
        observer.count(isIntact ? 'scrub.passed' : 'scrub.failed', 1);
      }
    }
  }

  #beginPass(nowMs: number): void {
    const { node, log, intervalMs } = this.#deps;
    const groups = [...log.groups()];
    if (groups.length > 0) {
      // The pass begins at a random group, so that a host that restarts often does not verify the same groups each
      // time.
      const start = Math.floor(handleOf(node).env.random.next() * groups.length);
      this.#remaining = groups.slice(start).concat(groups.slice(0, start));
      this.#pauseMs = intervalMs / groups.length;
      this.#dueMs = nowMs;
    }
  }

  /**
   * Verifies the local replica of a group. If the replica is corrupt, returns false and marks the replica in the
   * catalogue, so that it will be replaced.
   */
  async #verify(group: number): Promise<boolean> {
    const { node, log, catalogue } = this.#deps;
    const { nodeId, logger } = handleOf(node).env;
    const generation = Number(log.summary(group)?.instanceId);
    const isLogIntact = await log.scrub(group);
    const problem = isLogIntact
      ? await this.#verifyFiles({ group, generation })
      : 'its log or snapshot is missing, or does not match its checksum';
    const record = catalogue.state.groups.get(group);
    // A problem is ignored if the catalogue no longer lists the replica, which may have been erased during the check.
    if (problem === null || record === undefined || catalogue.ownReplica(record)?.generation !== generation) {
      return true;
    }
    const label = labelOf(record);
    logger.error({ nodeId, group: label }, `the replica of ${label} is corrupt, and will be replaced: ${problem}`);
    await catalogue.write({ type: 'corrupt', id: group, host: nodeId, generation });
    return false;
  }

  /**
   * Verifies the files that a kind keeps outside the shared log, such as a SQLite database. Returns `null` if they are
   * intact. If the files of a stopped replica are corrupt, marks them so that they are never used again, and returns a
   * description of the problem.
   */
  async #verifyFiles(id: Omit<ReplicaId, 'nameHash'>): Promise<string | null> {
    const { catalogue, replicas, kinds } = this.#deps;
    const record = catalogue.state.groups.get(id.group);
    const files = record && Object.hasOwn(kinds, record.kind) ? kinds[record.kind]?.files : undefined;
    if (record === undefined || files === undefined || catalogue.ownReplica(record)?.generation !== id.generation) {
      return null;
    }
    const context = replicaContext(this.#deps, record, id);
    const isAwake = replicas.isActive(id.group);
    try {
      await files.verify(context, { isAwake, signal: replicas.closing });
      return null;
    } catch (error) {
      // An awake replica must repair its files itself, so they are not marked here.
      if (isAwake || !ConsensusError.is(error) || error.code !== 'CORRUPTION') {
        throw error;
      }
      await replicas.whileStopped(id.group, () => files.markCorrupt(context));
      return error.message;
    }
  }
}
