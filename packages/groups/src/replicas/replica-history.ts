/**
 * Remembers which replicas failed to migrate their state to a new request version, and which stopped before their
 * state's checksum was compared with the other replicas'. This outlasts a restart of the replica, but not of the host.
 */

import type { FailureMemory, MigrationFailure } from 'zlayer-consensus/extension';
import type { GroupId } from '../log/shared-log.ts';
import type { Replica } from './replica.ts';

export class ReplicaHistory {
  readonly #failedMigrations = new Map<GroupId, MigrationFailure>();
  readonly #uncompared = new Set<GroupId>();

  /** The last failed migration of each group. */
  get failedMigrations(): ReadonlyMap<GroupId, MigrationFailure> {
    return this.#failedMigrations;
  }

  /** The groups whose replica on this host has stopped before the states of all replicas were compared. */
  get uncompared(): ReadonlySet<GroupId> {
    return this.#uncompared;
  }

  /** Returns the object in which a running replica records its failed migration. */
  failureMemoryOf(group: GroupId): FailureMemory {
    return {
      get: () => this.#failedMigrations.get(group),
      set: (failure) => this.#failedMigrations.set(group, failure),
    };
  }

  onStopped(replica: Replica): void {
    const { group, handle, comparison } = replica;
    const failure = this.#failedMigrations.get(group);
    const hasMigratedSince = failure !== undefined && handle.requestVersion >= failure.version;
    if (hasMigratedSince) {
      this.#failedMigrations.delete(group);
    }
    const hasSkippedReplica = comparison.hasUncomparedPeers;
    const wereAllCompared = handle.hasHibernated && !hasSkippedReplica;
    if (wereAllCompared) {
      this.#uncompared.delete(group);
    } else if (hasSkippedReplica || replica.hasRequestsToCompare) {
      this.#uncompared.add(group);
    }
  }

  onErased(group: GroupId): void {
    this.#failedMigrations.delete(group);
    this.#uncompared.delete(group);
  }
}
