/** Adds, drains, removes and replaces hosts, which makes the mover move replicas. It repeats a call until it took effect. */

import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { Trace } from '../trace.ts';
import type { HostCluster, UpHost } from './host-cluster.ts';

export interface HostOperatorDeps {
  readonly cluster: HostCluster;
  readonly trace: Trace;
  readonly onCrash: (message: string) => void;
}

interface Step {
  readonly text: string;
  readonly run: () => unknown;
}

const HOST_ID_MAX = 6;

export class HostOperator {
  readonly #deps: HostOperatorDeps;
  /** The hosts that are to vote in the catalogue. */
  readonly #voters: Set<NodeId>;
  #drained: NodeId | null = null;
  /** The host that has lost its disks, until it is removed. It then joins again. */
  #lost: NodeId | null = null;
  /** The host on which a call is in progress. */
  #caller: UpHost | null = null;

  constructor(deps: HostOperatorDeps) {
    this.#deps = deps;
    this.#voters = new Set(deps.cluster.ids);
  }

  /** True if the drained host is to be removed once it is empty. */
  get #isLeaving(): boolean {
    return this.#drained !== null && this.#deps.cluster.leaving.has(this.#drained);
  }

  /** Describes what is left to do. */
  get pending(): string[] {
    const leader = this.#deps.cluster.catalogueLeader();
    const step = leader === null ? { text: 'find a leader' } : this.#nextStep(leader);
    return step === null ? [] : [`the operator has to ${step.text}`];
  }

  start(): void {
    const { cluster } = this.#deps;
    const leader = cluster.catalogueLeader();
    if (leader !== null && (this.#caller !== leader || !leader.isAlive())) {
      leader.process.io(() => void this.#step(leader));
    }
    cluster.network.timeline.after(cluster.unitMs / 8, () => this.start());
  }

  add(isVoter: boolean): void {
    const { cluster } = this.#deps;
    const id = Math.max(...cluster.hosts.ids) + 1;
    if (id <= HOST_ID_MAX) {
      cluster.start(id);
      if (isVoter) {
        this.#voters.add(id);
      }
    }
  }

  /** Drains a host in place of the one that was drained so far; `null` drains none. */
  drain(id: NodeId | null): void {
    const { cluster } = this.#deps;
    if (!this.#isLeaving && cluster.ids.length > cluster.replicationFactor) {
      this.#drained = id;
    }
  }

  remove(id: NodeId): void {
    this.drain(id);
    if (this.#drained === id && this.#voters.size > 3) {
      this.#deps.cluster.leaving.add(id);
    }
  }

  /** Stops a host, and has it join again with empty disks. */
  replace(id: NodeId): void {
    this.#lost = id;
    this.#deps.cluster.switchOff(id);
  }

  async #step(leader: UpHost): Promise<void> {
    const { trace, onCrash } = this.#deps;
    const step = this.#caller === leader ? null : this.#nextStep(leader);
    if (step === null) {
      return;
    }
    this.#caller = leader;
    trace.line(leader.id, `OPERATOR ${step.text}`);
    try {
      await step.run();
    } catch (error) {
      trace.line(leader.id, `OPERATOR failed to ${step.text}: ${String(error)}`);
      if (!ConsensusError.is(error)) {
        onCrash(`failed to ${step.text}: ${Object(error)['stack']}`);
      }
    }
    if (this.#caller === leader) {
      this.#caller = null;
    }
  }

  #nextStep({ host }: UpHost): Step | null {
    const { cluster } = this.#deps;
    const { node, parts } = host;
    const { isChanging, membership, last, committed } = parts.node.raft.runtime.status;
    const { nodes, configs } = membership.membership;
    const limit = { timeoutMs: 2 * cluster.unitMs };
    if (isChanging || committed.term !== last.term) {
      return { text: 'wait for the catalogue', run: () => undefined };
    }
    const isEmpty = this.#drained !== null && !parts.catalogue.state.replicaCounts.has(this.#drained);
    const gone = this.#lost ?? (this.#isLeaving && isEmpty ? this.#drained : null);
    // Until the drain is recorded, the host can get new replicas.
    if (gone !== null && (gone === this.#lost || parts.catalogue.state.hosts.get(gone)?.isDraining !== false)) {
      return {
        text: `remove ${gone}`,
        run: () => (nodes.has(gone) ? node.removeMember(gone, limit) : this.#onGone(gone)),
      };
    }
    for (const id of cluster.ids) {
      if (this.#voters.has(id) ? !configs.flat().includes(id) : !nodes.has(id)) {
        const add = this.#voters.has(id) ? 'addVoter' : 'addLearner';
        return { text: `add ${id}`, run: () => node[add](id, cluster.hosts.addressOf(id), limit) };
      }
    }
    for (const { id, isDraining } of parts.catalogue.state.hosts.values()) {
      if (isDraining && id !== this.#drained && nodes.has(id)) {
        return { text: `undrain ${id}`, run: () => host.undrain(id, limit) };
      }
    }
    const id = this.#drained;
    if (id !== null && !(isEmpty && parts.catalogue.state.hosts.get(id)?.isDraining === true)) {
      return { text: `drain ${id}`, run: () => host.drain(id, { timeoutMs: cluster.unitMs / 2 }) };
    }
    return null;
  }

  #onGone(id: NodeId): void {
    const { cluster } = this.#deps;
    if (id === this.#lost) {
      this.#lost = null;
      cluster.startEmpty(id);
    } else {
      this.#voters.delete(id);
      this.#drained = null;
      cluster.switchOff(id);
    }
  }
}
