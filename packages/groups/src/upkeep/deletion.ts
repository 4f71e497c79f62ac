/**
 * Deletes groups, in three steps that can each be repeated:
 *
 * 1. The catalogue (the replicated list of hosts and groups) records that the deletion has begun, so that the
 *    catalogue's leader can finish a deletion whose caller has failed.
 * 2. The group commits a *seal*: a membership entry after which the group rejects every call. Suppose that there
 *    were no seal, and A acknowledged the deletion. B and C, whose copies of the catalogue are behind, would still form
 *    a quorum, and acknowledge writes to the deleted group.
 * 3. The catalogue removes the group. Each host then erases its replica.
 */

import { ConsensusError, IndeterminateError } from 'zlayer-consensus';
import type { NodeHandle } from 'zlayer-consensus/extension';
import { type Deadline, isError } from 'zlayer-consensus/toolkit';
import type { Catalogue } from '../catalogue/catalogue.ts';
import { type GroupRecord, isRemoved } from '../catalogue/catalogue-state.ts';
import { labelOf } from '../catalogue/names.ts';
import type { SharedLog } from '../log/shared-log.ts';
import { EMPTY_BODY, type RemoteMethod, serve } from '../replicas/remote-method.ts';
import type { Replicas } from '../replicas/replicas.ts';
import type { Maintenance, MaintenanceCall, Router } from '../routing/router.ts';
import type { ForeignReplicas } from './foreign-replicas.ts';

export interface DeletionDeps {
  readonly node: NodeHandle;
  readonly log: SharedLog;
  readonly catalogue: Catalogue;
  readonly replicas: Replicas;
  readonly router: Router;
  readonly foreign: ForeignReplicas;
}

export const SEAL: RemoteMethod<null, null> = {
  name: 'seal',
  request: EMPTY_BODY,
  response: EMPTY_BODY,
};

export const seal: Maintenance = serve(SEAL, async (_request, { replica, limit }: MaintenanceCall) => {
  await replica.seal(limit);
  return null;
});

export class Deletion {
  readonly #deps: DeletionDeps;
  /** The IDs of the groups that were being deleted at the previous call of `finishAbandoned`. */
  #previouslyDeleting: ReadonlySet<number> = new Set();
  /** The index of the catalogue up to which `eraseRemoved` has erased all removed replicas. */
  #erasedIndex = -1;

  constructor(deps: DeletionDeps) {
    this.#deps = deps;
  }

  /**
   * Runs the steps that the top of this file describes.
   * @param isForced - Skips the seal, for a group that has lost its quorum.
   * @throws IndeterminateError if the deletion may have begun; it then continues in the background
   */
  async delete(record: GroupRecord, deadline: Deadline, isForced: boolean): Promise<void> {
    const { catalogue } = this.#deps;
    try {
      await catalogue.write({ type: isForced ? 'delete' : 'begin-delete', id: record.id }, deadline);
      if (!isForced) {
        await this.#finish(record, deadline);
      }
    } catch (cause) {
      const reason = isError(cause) ? cause.message : String(cause);
      throw new IndeterminateError(`the deletion of ${labelOf(record)} may still complete (${reason})`, { cause });
    }
  }

  /**
   * Finishes the deletions that were already in progress at the previous call. Their callers have probably failed. Only
   * the catalogue's leader does so.
   */
  async finishAbandoned(): Promise<void> {
    const { node, catalogue } = this.#deps;
    const { deleting, groups } = catalogue.state;
    const stillDeleting = [...this.#previouslyDeleting].filter((id) => deleting.has(id));
    const abandoned = stillDeleting.flatMap((id) => groups.get(id) ?? []);
    this.#previouslyDeleting = new Set(node.isLeader ? deleting : []);
    await Promise.all(abandoned.map((record) => this.#finish(record, catalogue.newDeadline())));
  }

  /** Erases the replicas on this host that the catalogue has removed, after it has saved the foreign ones. */
  async eraseRemoved(): Promise<void> {
    const { node, log, catalogue, replicas, foreign } = this.#deps;
    await foreign.run();
    const { state } = catalogue;
    const { index, removalIndex } = state;
    const host = node.env.nodeId;
    const hasNewRemovals = removalIndex > this.#erasedIndex;
    if (!hasNewRemovals || !foreign.isChecked) {
      return;
    }
    const erasures: Promise<void>[] = [];
    // A replica that is starting, or has failed to start, may not be in the shared log, so the loop covers these
    // replicas separately.
    for (const group of [...log.groups(), ...replicas.starting, ...replicas.failures.keys()]) {
      // Skips the groups that have never moved, which have no removed replica. A group's ID is the catalogue index of
      // its creation, and `settledIndex` stays at that index until a move ends.
      if (state.groups.get(group)?.settledIndex === group) {
        continue;
      }
      // A replica's generation is the catalogue index at which it was assigned. The log stores it as `instanceId`.
      const isObsolete = (generation: number): boolean => isRemoved(catalogue.state, group, { host, generation });
      const storedGeneration = Number(log.summary(group)?.instanceId ?? 0);
      if (isObsolete(storedGeneration)) {
        erasures.push(replicas.erase(group, isObsolete));
      }
    }
    await Promise.all(erasures);
    this.#erasedIndex = index;
  }

  async #finish(record: GroupRecord, deadline: Deadline): Promise<void> {
    const { catalogue, router } = this.#deps;
    try {
      await router.maintain(record, SEAL, null, deadline);
    } catch (error) {
      // Another call has finished this deletion.
      if (ConsensusError.is(error) && error.code === 'NO_GROUP') {
        return;
      }
      throw error;
    }
    await catalogue.write({ type: 'delete', id: record.id }, deadline);
  }
}
