/** The hosts of a run: starts and stops their processes, and reports failures that no injected fault explains. */

import { ByteReader, protocolErrorIn } from '../../../packages/consensus/src/codec/bytes.ts';
import { decodeMessageCopy } from '../../../packages/consensus/src/codec/peer/message-bytes.ts';
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { Host } from '../../../packages/groups/src/index.ts';
import { FRAME, REPLICA_MESSAGES } from '../../../packages/groups/src/replicas/shared-network.ts';
import type { TestHosts } from '../../../packages/groups/test/support/test-hosts.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { DiskConditions } from '../../../packages/testing/src/simulated/disk/disk-conditions.ts';
import type { VirtualNetwork } from '../../../packages/testing/src/simulated/network/virtual-network.ts';
import type { SimProcess } from '../../../packages/testing/src/simulated/time/sim-process.ts';
import { describeMessage } from '../cluster/describe-message.ts';
import type { Targets } from '../schedule/targets.ts';
import { type SimSettings, timeUnitMs } from '../settings.ts';
import { Tally } from '../tally.ts';
import type { Trace } from '../trace.ts';
import { INJECTED_START_FAILURE, type SimKinds } from './group-kinds.ts';
import type { HostReleases } from './host-releases.ts';
import type { ReplicaOracles } from './replica-oracles.ts';

export interface HostClusterDeps {
  readonly hosts: TestHosts<SimKinds>;
  readonly settings: SimSettings;
  readonly replicationFactor: number;
  readonly random: SeededRandom;
  readonly trace: Trace;
  readonly oracles: ReplicaOracles;
  readonly releases: HostReleases;
  readonly onCrash: (message: string) => void;
}

/** A host that has started. */
export interface UpHost {
  readonly id: NodeId;
  readonly host: Host<SimKinds>;
  readonly process: SimProcess;
  readonly isAlive: () => boolean;
}

export class HostCluster implements Targets {
  readonly hosts: TestHosts<SimKinds>;
  readonly releases: HostReleases;
  readonly network: VirtualNetwork;
  readonly exemptions: Tally<'final call retried after BUSY'> = new Tally(['final call retried after BUSY']);
  /** The longest election timeout. */
  readonly unitMs: number;
  /** The fraction of the batches of replica messages that are delivered a second time, much later. */
  repeatRate = 0;
  startCount = 0;
  rollbackCount = 0;
  /** Called with each host that has started. */
  onStarted: ((host: UpHost) => void) | null = null;
  /** Called once, when a host next completes the erasure of a replica. */
  onErasure: ((id: NodeId) => void) | null = null;
  /** The host that has lost its disks during the run, or may have to be replaced because of corruption. */
  lostId: NodeId | null = null;
  /** The host whose shared log was corrupted. Its replicas may fail, and must then be replaced. */
  corruptId: NodeId | null = null;
  /** If set, the corruption may also stop that whole host, and this is then called. */
  onCorruptHost: (() => void) | null = null;
  /** The hosts that the operator removes from the cluster, or has removed. */
  readonly leaving: Set<NodeId> = new Set();
  readonly replicationFactor: number;
  readonly #deps: HostClusterDeps;
  /** The hosts that do not start again by themselves. */
  readonly #off = new Set<NodeId>();
  #up: UpHost[] = [];

  constructor(deps: HostClusterDeps) {
    this.#deps = deps;
    this.hosts = deps.hosts;
    this.releases = deps.releases;
    this.network = deps.hosts.network;
    this.replicationFactor = deps.replicationFactor;
    this.unitMs = timeUnitMs(deps.settings);
    for (const id of deps.hosts.ids) {
      this.#onStarted(deps.hosts.host(id));
    }
  }

  /** The hosts that are running or will start. */
  get ids(): NodeId[] {
    return this.hosts.ids.filter((id) => !this.#off.has(id));
  }

  /** After the loss of a host, a torn write on a second one could leave a group without a safe majority. */
  get mayCutPower(): boolean {
    return this.lostId === null;
  }

  /** True if a lost host and a drained one can have left too few hosts for a new group. */
  get mayLackHosts(): boolean {
    return this.lostId !== null && this.#deps.settings.nodes - this.leaving.size - 2 < this.replicationFactor;
  }

  has(id: NodeId): boolean {
    return this.ids.includes(id);
  }

  node(id: NodeId): { readonly id: NodeId } {
    return { id };
  }

  upNodes(): readonly UpHost[] {
    return this.#up;
  }

  /** Returns a host that leads a group or, if all groups hibernate, the catalogue. */
  leader(): UpHost | null {
    const leadsGroup = ({ host }: UpHost): boolean =>
      [...host.parts.replicas.awake.values()].some(({ handle }) => handle.isLeader);
    return this.#up.find(leadsGroup) ?? this.catalogueLeader();
  }

  /** Ignores a leader that has been deposed, whether or not it knows that. */
  catalogueLeader(): UpHost | null {
    const termOf = ({ host }: UpHost): number => host.parts.node.raft.runtime.status.term;
    const term = Math.max(...this.#up.filter(({ host }) => host.node.isLeader()).map(termOf));
    return this.#up.find((up) => up.host.node.isLeader() && termOf(up) === term) ?? null;
  }

  /** Returns the process of a host, which may still be starting. */
  processOf(id: NodeId): SimProcess | null {
    return this.hosts.machine(id).running?.process ?? null;
  }

  disksOf(id: NodeId): readonly DiskConditions[] {
    const { catalogueDisk, groupsDisk } = this.hosts.machine(id);
    return [catalogueDisk.conditions, groupsDisk.conditions];
  }

  get oracles(): ReplicaOracles {
    return this.#deps.oracles;
  }

  /** Runs the oracles. Call it after every callback. */
  observe(): void {
    const { oracles, trace } = this.#deps;
    for (const { id, host, isAlive } of this.#up) {
      this.releases.observe(host.parts.catalogue.state);
      oracles.observeCatalogue(host.parts.catalogue.state);
      oracles.observeSlots(id, host.parts.replicas.slots);
      for (const replica of host.parts.replicas.awake.values()) {
        oracles.observe(id, replica, isAlive);
      }
    }
    for (const { id, host } of this.#up) {
      const { awake, failures } = host.parts.replicas;
      for (const replica of awake.values()) {
        oracles.checkLease(id, replica);
      }
      for (const { error } of failures.values()) {
        if (id !== this.corruptId || !isCorruption(error)) {
          this.#checkExplained(id, error);
        }
      }
    }
    while (trace.isOn && this.hosts.logLines.length > 0) {
      trace.line(null, `LOG ${this.hosts.logLines.shift()}`);
    }
  }

  /** Starts a host unless it is running. */
  start(id: NodeId): void {
    if (this.processOf(id) !== null || this.#off.has(id)) {
      return;
    }
    this.#deps.trace.line(id, 'START');
    const starting = this.hosts.launch(id, { kinds: this.releases.kindsOf(id) }, this.ids);
    const process = this.processOf(id);
    starting.then(
      (host) => process?.isAlive && this.#onStarted(host),
      (error: unknown) => process?.isAlive && this.#onFailed(id, error),
    );
  }

  /** Kills the host's process until `startEmpty`. */
  switchOff(id: NodeId): void {
    this.#off.add(id);
    this.crash(id, 0);
  }

  startEmpty(id: NodeId): void {
    const { hosts } = this;
    Object.assign(hosts.machine(id), { catalogueDisk: hosts.newDisk(), groupsDisk: hosts.newDisk() });
    this.#off.delete(id);
    this.start(id);
  }

  /** Kills the host's process, possibly with a power cut, and starts it again after `downMs`. */
  crash(id: NodeId, downMs: number): void {
    if (this.processOf(id) === null) {
      return;
    }
    this.#deps.trace.note(2, id);
    this.#deps.trace.line(id, 'CRASH');
    this.#up = this.#up.filter((other) => other.id !== id);
    this.hosts.crash(id, this.mayCutPower);
    this.network.timeline.after(downMs, () => this.start(id));
  }

  /** Kills those of the hosts that have started, and starts them at new addresses after `downMs`. */
  move(ids: ReadonlySet<NodeId>, downMs: number): void {
    for (const { id } of this.#up.filter((up) => ids.has(up.id))) {
      this.crash(id, downMs);
      this.hosts.machine(id).port += 1;
    }
  }

  /** Shuts a host down gracefully, and starts it again after `downMs`. */
  restart(id: NodeId, downMs: number): void {
    const up = this.#up.find((other) => other.id === id);
    up?.process.io(() =>
      up.host.shutdown().then(
        () => up.isAlive() && this.#onShutDown(id, downMs),
        (error: unknown) => up.isAlive() && this.#onFailed(id, error),
      ),
    );
  }

  #onShutDown(id: NodeId, downMs: number): void {
    const openPaths = this.hosts.openPaths(id);
    if (openPaths.length > 0) {
      this.#deps.onCrash(`host ${id}: after the shutdown, [${openPaths}] are open`);
    }
    this.crash(id, downMs);
  }

  #onStarted(host: Host<SimKinds>): void {
    const { random, settings, oracles } = this.#deps;
    const { id, signal, parts } = host;
    const process = this.processOf(id);
    if (process === null) {
      return;
    }
    this.startCount += 1;
    process.setRate(1 + random.between(-1, 1) * settings.driftMax);
    const up = { id, host, process, isAlive: () => process.isAlive };
    this.#up = [...this.#up, up];
    const onStopped = (): void => {
      if (signal.reason.code !== 'STOPPED') {
        process.io(() => this.#onFailed(id, signal.reason));
      }
    };
    if (signal.aborted) {
      onStopped();
    }
    signal.addEventListener('abort', onStopped);
    const erase = parts.log.erase.bind(parts.log);
    parts.log.erase = async (group) => {
      const summary = parts.log.summary(group);
      if (parts.log.disputed.has(group) && parts.catalogue.state.groups.has(group) && id !== this.corruptId) {
        oracles.checkSaved(id, group);
      }
      await erase(group);
      if (summary !== null && process.isAlive) {
        oracles.erased(id, group, Number(summary.instanceId));
        const { onErasure } = this;
        this.onErasure = null;
        process.io(() => onErasure?.(id));
      }
    };
    this.#watchBackups(up);
    this.#interceptMessages(up);
    this.onStarted?.(up);
  }

  /** A backup is complete once its manifest has its name. */
  #watchBackups({ id, host }: UpHost): void {
    const { fileSystem } = host.parts.log.backups ?? {};
    const rename = fileSystem?.rename.bind(fileSystem);
    Object.assign(fileSystem ?? {}, {
      rename: async (from: string, to: string) => {
        await rename?.(from, to);
        this.#deps.oracles.saved(id, Number(/replaced\/(\d+)-/.exec(to)?.[1]));
      },
    });
  }

  /** The messages of replicas travel in remote calls, which the simulated network neither traces nor duplicates. */
  #interceptMessages({ id, host, process }: UpHost): void {
    const { random, trace } = this.#deps;
    const { network } = host.parts.replicas;
    const handle = network.handle.bind(network);
    const deliver: typeof handle = (from, request, signal) => {
      if (trace.isOn && request.method === REPLICA_MESSAGES) {
        for (const text of describeBatch(request.body)) {
          trace.line(id, `  from n${from} ${text}`);
        }
      }
      return handle(from, request, signal);
    };
    network.handle = (from, request, signal) => {
      if (request.method === REPLICA_MESSAGES && this.repeatRate > 0 && random.chance(this.repeatRate)) {
        const delayMs = random.between(0, this.unitMs * random.pick([0.1, 1]));
        process.ioAfter(delayMs, () => void deliver(from, request, signal));
      }
      return deliver(from, request, signal);
    };
  }

  #onFailed(id: NodeId, error: unknown): void {
    this.#deps.trace.line(id, `FAILED ${String(error)}`);
    if (id === this.corruptId && this.onCorruptHost !== null && isCorruption(error)) {
      this.corruptId = null;
      this.onCorruptHost();
      return;
    }
    this.#checkExplained(id, error);
    this.crash(id, this.#deps.random.between(0.2, 1) * this.unitMs);
  }

  #checkExplained(id: NodeId, error: unknown): void {
    // An empty host refuses to start while a peer that has missed its removal lists its former store.
    const isRefused = id === this.lostId && Object(error).code === 'IDENTITY' && !this.#up.some((up) => up.id === id);
    if (
      !isRefused &&
      Object(error).cause !== INJECTED_START_FAILURE &&
      !this.releases.handleRefusal(id, error) &&
      this.disksOf(id).every(({ failures }) => failures === 0)
    ) {
      const { cause = error } = Object(error);
      this.#deps.onCrash(`host ${id}: ${String(error)}\n${Object(cause)['stack']}`);
    }
  }
}

function isCorruption(error: unknown): boolean {
  const { code, cause } = Object(error);
  return code === 'CORRUPTION' || (cause !== undefined && isCorruption(cause));
}

function* describeBatch(body: Uint8Array): Generator<string> {
  for (const reader = new ByteReader(body, protocolErrorIn('batch')); reader.remaining > 0;) {
    const [type, group, _generation, _channel] = [reader.u8(), reader.counter(), reader.counter(), reader.counter()];
    if (type === FRAME.requestWithHash) {
      reader.counter();
    }
    yield `g${group} ${describeMessage(decodeMessageCopy(reader.bytes()))}`;
  }
}
