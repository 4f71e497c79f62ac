/** One node of a simulated cluster: a machine with a disk, on which a process runs or does not. */

import { CorruptionError } from '../../../packages/consensus/src/base/errors.ts';
import type { ConsensusConfig } from '../../../packages/consensus/src/config.ts';
import type { LogId, NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { Leader } from '../../../packages/consensus/src/core/leader/leader.ts';
import type { Membership } from '../../../packages/consensus/src/core/membership/membership.ts';
import type { CoreState } from '../../../packages/consensus/src/core/state.ts';
import { Status } from '../../../packages/consensus/src/core/status.ts';
import type { ConsensusNode } from '../../../packages/consensus/src/node/consensus-node.ts';
import { ConsensusNodeBuilder } from '../../../packages/consensus/src/node/consensus-node-builder.ts';
import type { LogStoreState } from '../../../packages/consensus/src/ports/log-store.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { SimDisk, type TailFault } from '../../../packages/testing/src/simulated/disk/sim-disk.ts';
import { addressOf } from '../../../packages/testing/src/simulated/network/addresses.ts';
import type { SimFabric } from '../../../packages/testing/src/simulated/network/sim-fabric.ts';
import { SimNetwork } from '../../../packages/testing/src/simulated/network/sim-network.ts';
import { SimProcess } from '../../../packages/testing/src/simulated/time/sim-process.ts';
import type { Timeline } from '../../../packages/testing/src/simulated/time/timeline.ts';
import { DurableKv } from '../kv/durable-kv.ts';
import { kvCodec } from '../kv/kv-codec.ts';
import type { KvRequest, KvResponse, KvState } from '../kv/kv-types.ts';
import { makeMemKv } from '../kv/mem-kv.ts';
import { describeCore, visibleParts } from '../observation/core-summary.ts';
import type { LogImage } from '../observation/log-image.ts';
import { LogJournal } from '../observation/log-journal.ts';
import type { CoreView, NodeView } from '../observation/node-view.ts';
import { WatchedLogStore } from '../observation/watched-log-store.ts';
import type { OracleBoard } from '../oracles/oracle-board.ts';
import type { Trace } from '../trace.ts';
import { WatchedStateMachine } from './watched-state-machine.ts';

export type KvNode = ConsensusNode<KvRequest, KvResponse>;

/**
 * - `down`: no process. - `starting`: it opens its stores. - `up`: it takes calls.
 * - `failed`: it could not start, or stopped by itself; the process has ended.
 */
export type NodeStatus = 'down' | 'starting' | 'up' | 'failed';

/** So many entries are applied in one call, at most. */
const APPLY_GROUPS = [1, 2, 7, 1000];

export interface SimNodeParts {
  readonly timeline: Timeline;
  readonly fabric: SimFabric;
  readonly board: OracleBoard;
  readonly trace: Trace;
  readonly random: SeededRandom;
  /** The configuration of one life. */
  readonly drawConfig: (random: SeededRandom) => Partial<ConsensusConfig>;
  readonly isStateDurable: boolean;
  readonly snapshotOnDemand: boolean;
  readonly syncMaxMs: number;
  /** Part by which the node's clock may be wrong. */
  readonly driftMax: number;
  readonly maxInFlight: number;
  /** A process takes calls. */
  readonly onUp: (node: SimNode) => void;
  /** A process ended by itself. */
  readonly onFailed: (node: SimNode, error: unknown) => void;
}

export class SimNode implements NodeView {
  readonly id: NodeId;
  readonly #parts: SimNodeParts;
  readonly #random: SeededRandom;
  #life = 0;
  #diskNumber = 1;
  #place = 1;
  #status: NodeStatus = 'down';
  #process: SimProcess | null = null;
  #node: KvNode | null = null;
  #core: CoreState | null = null;
  #lastMembership: Membership | null = null;
  #network: SimNetwork | null = null;
  #stateMachine: WatchedStateMachine | null = null;
  #disk: SimDisk<KvState>;
  /** What was written to the log on the disk. */
  #journal = new LogJournal();
  readonly #oldDisks: LogImage[] = [];
  #clock = { rate: 1, wallOffsetMs: 0 };
  #seen: readonly unknown[] = [];
  #isLeaving = false;
  /** Something on the disk is not as it was written. */
  #isDamaged = false;
  #tailLosses = 0;
  #hasHadFailedWrite = false;
  #hasReplacedDisk = false;
  /** Acknowledged entries were lost. `hidden`: the node has not had the chance to notice yet. */
  #loss: 'none' | 'hidden' | 'revealed' = 'none';
  readonly #onEnd = new Set<() => void>();

  constructor(id: NodeId, parts: SimNodeParts) {
    this.id = id;
    this.#parts = parts;
    this.#random = parts.random.fork(`node-${id}`);
    this.#disk = this.#newDisk();
    const { driftMax } = parts;
    this.#clock = {
      rate: this.#random.between(1 - driftMax, 1 + driftMax),
      wallOffsetMs: this.#random.between(-500, 500),
    };
  }

  get life(): number {
    return this.#life;
  }

  get address(): string {
    return addressOf(this.id, this.#place);
  }

  get diskNumber(): number {
    return this.#diskNumber;
  }

  get status(): NodeStatus {
    return this.#status;
  }

  get isUp(): boolean {
    return this.#status === 'up';
  }

  /** The core's leader state; `null` in other roles. */
  get leadership(): Leader | null {
    return this.#core?.role.name === 'leader' ? this.#core.role.leader : null;
  }

  get core(): CoreView | null {
    return this.#core;
  }

  get quietMs(): number {
    return (this.#core?.promisedUntilMs ?? 0) - (this.#process?.nowMs() ?? 0);
  }

  /** The newest membership that it knows, or knew when it was last up: it may act by that again. */
  get lastMembership(): Membership | null {
    return this.#core?.membership.effective.membership ?? this.#lastMembership;
  }

  get clock(): NodeView['clock'] {
    return { wallMs: this.#process?.wallMs() ?? 0, aheadMs: this.#clock.wallOffsetMs };
  }

  get log(): LogImage {
    return this.#journal.issued;
  }

  get disk(): LogImage {
    return this.#journal.durable;
  }

  /** All that this node ever had on disks, the current one first. */
  get disks(): readonly LogImage[] {
    return [this.disk, ...this.#oldDisks];
  }

  get isDamaged(): boolean {
    return this.#isDamaged;
  }

  get hasReplacedDisk(): boolean {
    return this.#hasReplacedDisk;
  }

  get tailLosses(): number {
    return this.#tailLosses;
  }

  /** True from a real loss of entries until the node has recovered them. A torn write that was never acknowledged is none. */
  get hasLostEntries(): boolean {
    if (this.#loss === 'revealed' && this.disk.hardState.lostUpTo === null) {
      this.#loss = 'none';
    }
    return this.#loss !== 'none';
  }

  get simDisk(): SimDisk<KvState> {
    return this.#disk;
  }

  get process(): SimProcess | null {
    return this.#process;
  }

  get stateMachine(): WatchedStateMachine | null {
    return this.#stateMachine;
  }

  /** The running node, for calls; only from within its process. */
  get node(): KvNode | null {
    return this.#status === 'up' ? this.#node : null;
  }

  /** Names the disk, as the running node tells it. */
  get instanceId(): string | null {
    return this.#node?.metrics().instanceId ?? null;
  }

  /** Calls `listener` once, when the process ends. Returns what ends that. */
  onEnd(listener: () => void): () => void {
    this.#onEnd.add(listener);
    return () => this.#onEnd.delete(listener);
  }

  /** Starts a process with what the disk holds. */
  start(): void {
    if (this.#status === 'up' || this.#status === 'starting') {
      return;
    }
    this.#life += 1;
    this.#status = 'starting';
    const { timeline, trace } = this.#parts;
    trace.note(10, this.id, this.#life);
    if (trace.isOn) {
      trace.line(this.id, `starts, life ${this.#life}, ${this.#journal.describe()}`);
    }
    const process = new SimProcess({
      timeline,
      onSettled: () => this.#onSettled(process),
      startMs: this.#random.below(1_000_000),
      ...this.#clock,
    });
    this.#process = process;
    process.io(() => this.#build(process));
  }

  /** The process is gone from one moment to the next. */
  crash(): void {
    if (this.#process === null) {
      return;
    }
    const { trace } = this.#parts;
    trace.note(11, this.id, this.#life);
    if (trace.isOn) {
      trace.line(this.id, `crashes, ${this.#journal.describe()}`);
    }
    this.#end('down');
  }

  /** Ends the process in order: hands over what it leads, finishes what it began. */
  shutDown(): void {
    const process = this.#process;
    const node = this.#node;
    if (process === null || node === null || this.#isLeaving) {
      return;
    }
    this.#isLeaving = true;
    const { trace } = this.#parts;
    trace.note(15, this.id, this.#life);
    if (trace.isOn) {
      trace.line(this.id, 'shuts down');
    }
    process.io(() => {
      const ended = (): unknown => process.isAlive && this.#end('down');
      node.shutdown().then(ended, ended);
    });
  }

  /** A bit of what is stored turns over. Returns whether there was one. Only while no process runs. */
  damageDisk(): boolean {
    this.#isDamaged = this.#disk.flipBit() || this.#isDamaged;
    return this.#isDamaged;
  }

  /** Only while no process runs. */
  corruptTail(fault: TailFault): void {
    if (this.#disk.corruptTail(fault)) {
      this.#oldDisks.push(this.#journal.issued.copy(), this.disk.copy());
      this.#journal.loseTail();
      this.#tailLosses += 1;
      this.#loss = 'hidden';
    }
  }

  /** Copies the disk. The returned function puts the copy in its place, while no process runs. */
  snapshotDisk(): () => void {
    const [restore, journal] = [this.#disk.snapshot(), this.#journal.copy()];
    return () => {
      this.#oldDisks.push(this.disk);
      this.#diskNumber += 1;
      this.#journal = journal;
      this.#loss = 'hidden';
      restore();
    };
  }

  /** From now on, the node itself must know whether it has lost entries. */
  revealLoss(): void {
    this.#loss = 'revealed';
  }

  /** The disk is replaced by an empty one. Only while no process runs. */
  loseDisk(): void {
    this.#isDamaged = false;
    this.#hasReplacedDisk = true;
    this.#loss = 'none';
    this.#lastMembership = null;
    this.#oldDisks.push(this.disk);
    this.#diskNumber += 1;
    this.#disk = this.#newDisk();
    this.#journal = new LogJournal();
  }

  /** The next process is found at another address. Only while none runs. */
  move(): void {
    this.#place += 1;
  }

  setClockRate(rate: number): void {
    this.#clock = { ...this.#clock, rate };
    this.#process?.setRate(rate);
  }

  jumpWallClock(ms: number): void {
    this.#clock = { ...this.#clock, wallOffsetMs: this.#clock.wallOffsetMs + ms };
    this.#process?.jumpWallClock(ms);
  }

  describe(): string {
    const core = this.#core;
    if (core === null) {
      return `n${this.id} ${this.#status} ${this.disk.describe()}`;
    }
    return `n${this.id} ${describeCore(core)}`;
  }

  #newDisk(): SimDisk<KvState> {
    const random = this.#random.fork(`disk-${this.#diskNumber}`);
    return new SimDisk({ random, syncMaxMs: this.#parts.syncMaxMs });
  }

  #build(process: SimProcess): void {
    const { fabric, drawConfig, maxInFlight, board } = this.#parts;
    const { logStore, snapshotStore } = this.#disk.openStores(process);
    const journal = this.#journal;
    const addr = this.address;
    const network = new SimNetwork({ fabric, process, nodeId: this.id, addr, maxInFlight });
    const isCurrent = (): boolean => process.isAlive;
    const stateMachine = new WatchedStateMachine({
      inner: this.#parts.isStateDurable ? new DurableKv(this.#disk.stateDisk, this.#parts) : makeMemKv(process),
      process,
      groupMax: this.#random.fork(`groups-${this.#life}`).pick(APPLY_GROUPS),
      watcher: {
        started: (applied: LogId) => isCurrent() && board.started(this, applied),
        applied: (applied) => isCurrent() && board.applied(this, applied),
        viewed: (state) => isCurrent() && board.viewed(this, state),
        restored: (restored) => isCurrent() && board.restored(this, restored),
      },
    });
    const watched = new WatchedLogStore(logStore, {
      opened: (state, found) => isCurrent() && this.#onOpened(state, found),
      issued: (write) => {
        if (isCurrent()) {
          journal.issue(write);
          board.issued(this, write);
        }
      },
      durable: (write) => {
        if (isCurrent()) {
          journal.finish(write);
          board.durable(this, write);
        }
      },
      committing: () => isCurrent() && board.committing(this),
    });
    this.#network = network;
    this.#stateMachine = stateMachine;
    new ConsensusNodeBuilder<KvRequest, KvResponse>(this.id, addr)
      .withConfig(drawConfig(this.#random.fork(`config-${this.#life}`)))
      .withCodec(kvCodec)
      .withPorts({ clock: process, timers: process, random: this.#random.fork(`life-${this.#life}`) })
      .buildWith({ logStore: watched, snapshotStore }, stateMachine, network)
      .then(
        (node) => isCurrent() && this.#onBuilt(node),
        (error: unknown) => isCurrent() && this.#onStopped(error),
      );
  }

  #onOpened(state: LogStoreState, found: LogImage | null): void {
    if (this.#journal.hasLostTail) {
      this.revealLoss();
    }
    this.#parts.board.opened(this, this.#journal.reopen(state, found));
  }

  #onBuilt(node: KvNode): void {
    this.#status = 'up';
    this.#node = node;
    // The very object that the core works on: looking at it costs nothing.
    node.raft
      .withRaftState((status) => {
        this.#core = Status.stateOf(status);
      })
      .catch(() => undefined);
    const { trace } = this.#parts;
    trace.note(12, this.id, this.#life);
    if (trace.isOn) {
      trace.line(this.id, 'is up');
    }
    this.#parts.onUp(this);
  }

  #onSettled(process: SimProcess): void {
    if (process !== this.#process || !process.isAlive) {
      return;
    }
    const stopped = this.#node?.raft.shutdownSignal;
    if (stopped?.aborted === true && !this.#isLeaving) {
      this.#onStopped(stopped.reason);
      return;
    }
    const core = this.#core;
    if (core === null || !this.#hasChanged(core)) {
      return;
    }
    const { trace, board } = this.#parts;
    trace.note(13, this.id, core.hardState.term * 65_536 + core.log.lastIndex, core.commitIndex);
    if (trace.isOn) {
      trace.line(this.id, `is ${this.describe()}`);
    }
    board.settled(this);
  }

  #hasChanged(core: CoreState): boolean {
    const now = visibleParts(core);
    if (now.every((value, position) => value === this.#seen[position])) {
      return false;
    }
    this.#seen = now;
    return true;
  }

  #onStopped(error: unknown): void {
    const { trace, onFailed } = this.#parts;
    trace.note(14, this.id, this.#life);
    if (trace.isOn) {
      trace.line(this.id, `stops: ${error instanceof Error ? error.message : String(error)}`);
    }
    // A log with a lost or torn tail refuses to open in two cases: the lost write was a purge whose segments are gone,
    // or a failed write has corrupted the high-water mark too.
    const mayRefuse =
      (this.#journal.hasLostTail && this.log.purged.index > 0) ||
      (this.#hasHadFailedWrite && this.#disk.isHighWaterMarkCorrupt());
    this.#isDamaged ||= mayRefuse && error instanceof CorruptionError;
    this.#end('failed');
    onFailed(this, error);
  }

  #end(status: 'down' | 'failed'): void {
    this.#lastMembership = this.lastMembership;
    this.#hasHadFailedWrite ||= this.#disk.conditions.failures > 0;
    this.#process?.kill();
    this.#network?.crash();
    this.#disk.crash();
    this.#process = null;
    this.#node = null;
    this.#core = null;
    this.#network = null;
    this.#stateMachine = null;
    this.#seen = [];
    this.#isLeaving = false;
    this.#status = status;
    const listeners = [...this.#onEnd];
    this.#onEnd.clear();
    for (const listener of listeners) {
      listener();
    }
  }
}
