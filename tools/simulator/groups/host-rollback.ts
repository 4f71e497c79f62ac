/**
 * Restarts a host with an older copy of its shared log, or of its whole directory. It avoids the cases that
 * `docs/reference/storage-faults.md` lists as undetected, so the oracles stay strict throughout.
 */

import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { SimProcess } from '../../../packages/testing/src/simulated/time/sim-process.ts';
import type { Trace } from '../trace.ts';
import type { HostCluster, UpHost } from './host-cluster.ts';

export interface HostRollbackDeps {
  readonly cluster: HostCluster;
  readonly random: SeededRandom;
  readonly trace: Trace;
}

/** A host starts its replicas unchecked after two election timeouts. This leaves a margin for a fast clock. */
const UNCHECKED_TIMEOUTS_MAX = 1.8;

const POLL_MS = 5;

export class HostRollback {
  readonly #deps: HostRollbackDeps;
  readonly #id: NodeId;
  /** At least the stamp of the copy. */
  readonly #stamp: number;
  readonly #restoreGroups: () => void;
  readonly #restoreCatalogue: () => void;
  #recorder: UpHost | undefined;

  /** Copies the host's disks. */
  constructor(deps: HostRollbackDeps, { id, host }: UpHost) {
    const { groupsDisk, catalogueDisk } = deps.cluster.hosts.machine(id);
    this.#deps = deps;
    this.#id = id;
    this.#stamp = host.parts.log.stamp;
    this.#restoreGroups = groupsDisk.snapshot();
    this.#restoreCatalogue = catalogueDisk.snapshot();
  }

  /** Puts the copy back. Returns false if the catalogue cannot reveal that yet. */
  attempt(): boolean {
    const { cluster, random, trace } = this.#deps;
    const [id, up] = [this.#id, this.#up];
    const hasRecord = ({ host }: UpHost): boolean =>
      (host.parts.catalogue.state.hosts.get(id)?.logStamp ?? 0) > this.#stamp;
    if (up === undefined) {
      return false;
    }
    if (!cluster.upNodes().some(hasRecord)) {
      this.#recordEarly(up);
      return false;
    }
    const isWhole = this.#isCatalogueRedundant(up) && random.chance(0.7);
    trace.line(id, `ROLLBACK of the ${isWhole ? 'whole directory' : 'shared log'}`);
    cluster.rollbackCount += 1;
    cluster.crash(id, random.between(0, cluster.unitMs / 4));
    this.#restoreGroups();
    if (isWhole) {
      this.#restoreCatalogue();
    }
    this.#restartUntilChecked(null, 0);
    return true;
  }

  get #up(): UpHost | undefined {
    return this.#deps.cluster.upNodes().find(({ id }) => id === this.#id);
  }

  /** Most runs end before the host's next record is due. */
  #recordEarly(up: UpHost): void {
    const { catalogue, logLoss } = up.host.parts;
    if (this.#recorder !== up && catalogue.isRegistered) {
      this.#recorder = up;
      // Any other error fails the run as an unhandled rejection.
      up.process.io(
        () => void logLoss.recordEndNow().catch((error: unknown) => ConsensusError.is(error) || Promise.reject(error)),
      );
    }
  }

  /** True if a quorum of other hosts has stored this host's term and log, so that the catalogue can lose neither. */
  #isCatalogueRedundant(up: UpHost): boolean {
    const { term, last, membership } = up.host.parts.node.raft.runtime.status;
    const holders = this.#deps.cluster.upNodes().filter(({ id, host }) => {
      const { status } = host.parts.node.raft.runtime;
      return id !== up.id && status.last.term === term && status.durableIndex >= last.index;
    });
    const isQuorum = (voters: readonly NodeId[]): boolean =>
      2 * holders.filter(({ id }) => voters.includes(id)).length > voters.length;
    return last.term === term && membership.membership.configs.every(isQuorum);
  }

  /** Kills each process of the host before it would give up waiting for the catalogue. */
  #restartUntilChecked(previous: SimProcess | null, previousAgeMs: number): void {
    const { cluster } = this.#deps;
    if (!cluster.has(this.#id) || this.#up?.host.parts.catalogue.isRegistered === true) {
      return;
    }
    const process = cluster.processOf(this.#id);
    const ageMs = process === previous ? previousAgeMs + POLL_MS : 0;
    if (ageMs >= UNCHECKED_TIMEOUTS_MAX * cluster.unitMs) {
      cluster.crash(this.#id, 0);
    }
    cluster.network.timeline.after(POLL_MS, () => this.#restartUntilChecked(process, ageMs));
  }
}
