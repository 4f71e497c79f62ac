/**
 * The lifecycle of a node: opens the stores, creates the group and its components, and runs until failure or shutdown.
 */

import { callAll } from '../../base/call-all.ts';
import { gracePeriodMs } from '../../base/config.ts';
import { type ConsensusError, fatalError, StoppedError } from '../../base/errors.ts';
import type { InboundHandler, PeerConnection } from '../../base/ports/network.ts';
import { Events, type NodeEvent } from '../../base/telemetry/events.ts';
import type { RaftMetrics } from '../../base/telemetry/metrics.ts';
import type { Activity } from '../../cluster/activity.ts';
import type { Coordinator } from '../../cluster/coordinator.ts';
import type { DiskSpace } from '../../cluster/disk-space.ts';
import type { LeaderWork } from '../../cluster/leader-work.ts';
import type { MovedMembers } from '../../cluster/moved-members.ts';
import type { Reporter } from '../../cluster/reporter.ts';
import type { LogId, NodeId } from '../../core/ids.ts';
import type { Input } from '../../core/input.ts';
import type { Status } from '../../core/status.ts';
import { CheckedCodec } from '../../engine/apply/checked-codec.ts';
import { ReplicatedState } from '../../engine/apply/replicated-state.ts';
import { ResultCodec } from '../../engine/apply/result-codec.ts';
import type { Forwarder } from '../../engine/calls/forwarder.ts';
import { type LeaderHint, notLeaderError } from '../../engine/calls/rejection-error.ts';
import { ConditionWaiters } from '../../engine/condition-waiters.ts';
import { Group } from '../../engine/group.ts';
import { Health } from '../../engine/health.ts';
import { Identity } from '../../engine/identity.ts';
import { type OpenedStores, openStores } from '../../engine/recovery/recovery.ts';
import { LogCache } from '../../engine/replication/log-cache.ts';
import type { Snapshots } from '../../engine/snapshot/snapshots.ts';
import { withStoreTimeouts } from '../../engine/storage-timeout.ts';
import { Switches } from '../../engine/switches.ts';
import type { RpcServer } from '../rpc/server.ts';
import { eventSource } from '../telemetry/event-messages.ts';
import { MetricsRegistry } from '../telemetry/metrics-registry.ts';
import { readMetrics } from '../telemetry/read-metrics.ts';
import type { NodeContext } from './context.ts';
import type { CheckedDeps, RuntimeDeps } from './runtime-deps.ts';
import { type Components, createComponents } from './wiring.ts';

/** A running node. `Raft` and `ConsensusNode` are built on its public members; the other components are private. */
export class Runtime {
  readonly group: Group;
  readonly context: NodeContext;
  readonly inbound: InboundHandler;
  readonly forwarder: Forwarder;
  readonly server: RpcServer;
  readonly snapshots: Snapshots;
  readonly movedMembers: MovedMembers;
  readonly reporter: Reporter;
  readonly coordinator: Coordinator;
  readonly activity: Activity;
  readonly diskSpace: DiskSpace;
  readonly leaderWork: LeaderWork;
  readonly #components: Components;
  readonly #stopping: AbortController = new AbortController();
  #stopped: ConsensusError | null = null;
  #hasHibernated = false;
  /** Resolves when all resources are released; `null` while the node is running. */
  #closing: Promise<void> | null = null;

  /**
   * Opens and recovers the stores, then starts the node. Resolves once every entry that is known to be committed has
   * been applied.
   * @throws CorruptionError, IdentityError or StorageError, after closing everything that was opened
   */
  static async start(given: RuntimeDeps): Promise<Runtime> {
    const codec = new CheckedCodec(given.codec, given.stateMachine, given.config.maxRequestBytes);
    const stateMachine = new ReplicatedState(given.stateMachine, codec);
    const observer = given.host?.metrics ?? new MetricsRegistry(given.observer);
    const timers = given.host?.timers ?? given.timers;
    const ports = { ...withStoreTimeouts({ ...given, timers }), observer, codec, stateMachine };
    try {
      const stores = await openStores(ports);
      const runtime = new Runtime(ports, stores);
      stores.onLateFailure(runtime.context.fail);
      await ports.network.open(runtime.inbound, ports.config);
      await runtime.#run();
      return runtime;
    } catch (error) {
      await closeAll(ports, []);
      throw error;
    }
  }

  private constructor(ports: CheckedDeps, stores: OpenedStores) {
    const responses = new ResultCodec(ports.codec);
    this.group = this.#createGroup(ports, stores, responses);
    this.context = this.#createContext(ports, stores, responses);
    const components = createComponents(this.context, stores.initial, () => {
      this.#hasHibernated = true;
      this.#stop(new StoppedError(ports.nodeId));
    });
    this.#components = components;
    this.inbound = components.inbound;
    this.forwarder = components.forwarder;
    this.server = components.server;
    this.snapshots = components.snapshots;
    this.movedMembers = components.movedMembers;
    this.reporter = components.reporter;
    this.coordinator = components.coordinator;
    this.activity = components.activity;
    this.diskSpace = components.diskSpace;
    this.leaderWork = components.leaderWork;
  }

  /** The error that stopped this node, or `null` while it is running. */
  get stopped(): ConsensusError | null {
    return this.#stopped;
  }

  /** True if this replica has stopped because its group hibernates. Its next start can vote at once. */
  get hasHibernated(): boolean {
    return this.#hasHibernated;
  }

  /** True if no caller is waiting, all committed entries are applied, and no snapshot is in progress. */
  get isIdle(): boolean {
    const { core, applyQueue } = this.group;
    return applyQueue.applied.index >= core.commitIndex && !this.#components.hibernation.isBusy;
  }

  get status(): Status {
    return this.group.status;
  }

  get appliedLogId(): LogId {
    return this.group.applyQueue.applied;
  }

  leaderHint(): LeaderHint {
    return this.movedMembers.locateLeader(this.group.status);
  }

  /** Returns `null` unless the peer is a member. */
  connection(peer: NodeId): PeerConnection | null {
    return this.#components.peers.connection(peer);
  }

  metrics(): RaftMetrics {
    return readMetrics(this.context, this.#components);
  }

  /**
   * Starts the hibernation of the group, if this replica is its leader and has no work left. Returns true if it has
   * stepped down. Each replica then stops by itself, unless a call or an election comes first.
   */
  hibernate(): boolean {
    const { scheduler, hibernation } = this.#components;
    const { core } = this.group;
    if (this.#stopped !== null || !core.isLeader || scheduler.isStepping || !this.isIdle || !hibernation.isAllowed) {
      return false;
    }
    this.group.post({ type: 'hibernate' });
    scheduler.stepNow();
    return core.isHibernating;
  }

  /**
   * Abandons a hibernation in progress, and makes a replica that has just started or begun to hibernate campaign at
   * once. Does nothing once it has seen a leader or an election, so it may be called for every request.
   */
  campaign(): void {
    if (this.group.core.mayWake) {
      this.group.post({ type: 'wake' });
    }
  }

  /** @throws FatalError or StoppedError if the node has stopped */
  assertRunning(): void {
    if (this.#stopped !== null) {
      throw this.#stopped;
    }
  }

  /** Stops the node because of an error from which it cannot recover safely. It no longer responds or writes. */
  fail(cause: unknown): void {
    if (this.#stopped === null) {
      this.#stop(fatalError(this.context.nodeId, cause));
    }
  }

  /** Rejects pending and future calls and releases all resources. Idempotent. */
  async shutdown(): Promise<void> {
    if (this.#closing === null) {
      this.#stop(new StoppedError(this.context.nodeId));
    }
    await this.#closing;
  }

  #createGroup(ports: CheckedDeps, { identity, initial }: OpenedStores, responses: ResultCodec): Group {
    const { nodeId, config, clock, timers, random, observer, stateMachine, codec } = ports;
    return new Group(
      {
        nodeId,
        config,
        clock,
        timers,
        random,
        observer,
        stateMachine,
        instanceId: identity.instanceId,
        host: ports.host,
        hint: () => this.leaderHint(),
        notLeader: () => notLeaderError(this),
        responses,
        codec,
        check: (bytes, start, end) => {
          const { coordinator } = this.#components;
          const { checkProposal, ignoresDiskSpace } = this.context.hooks;
          checkProposal?.();
          if (ignoresDiskSpace !== true) {
            coordinator.checkDiskSpace();
          }
          stateMachine.checkVersionAccepted(bytes, start);
          return codec.check(bytes, start, end);
        },
        forward: (batch) => this.#components.batchSender.send(batch),
        onInput: () => this.#components.scheduler.schedule(),
      },
      initial,
    );
  }

  #createContext(ports: CheckedDeps, { identity, initial }: OpenedStores, responses: ResultCodec): NodeContext {
    const { nodeId, config, clock, timers, random, observer, logStore } = ports;
    const { group } = this;
    const events = new Events();
    const stopped = (): ConsensusError | null => this.#stopped;
    const fail = (error: unknown): void => this.fail(error);
    const metrics = (): RaftMetrics => this.metrics();
    const post = (input: Input): void => group.post(input);
    if (ports.host === undefined) {
      observer.follow(events, { ...eventSource(group), clock });
    } else {
      events.listen(({ type }) => observer.count(`event.${type}`, 1));
    }
    return {
      ...ports,
      group,
      events,
      stopped,
      fail,
      metrics,
      post,
      stopSignal: this.#stopping.signal,
      cache: new LogCache(initial.last.index, config.logCacheBytes, logStore.copiesEntries, ports.host?.cacheBudget),
      responses,
      identity: new Identity({ logStore, random }, identity, fail),
      switches: new Switches(post, config),
      hooks: {},
      health: new Health({ nodeId, config, clock, events, group, stopped }),
      waiters: new ConditionWaiters({ clock, timers, metrics, onFailure: fail }),
    };
  }

  /** Applies the entries that are known to be committed, then starts the timers. */
  async #run(): Promise<void> {
    const { router, applier, peers, ticker, watchdog } = this.#components;
    const { index } = this.status.committed;
    router.syncPeers();
    applier.commit(index);
    await this.group.reads.whenApplied(index, { timeoutMs: Number.MAX_SAFE_INTEGER });
    this.assertRunning();
    peers.beginGracePeriod(gracePeriodMs(this.context.config));
    ticker.arm(this.group.core.deadlineMs);
    watchdog.start();
  }

  #stop(error: ConsensusError): void {
    const { events, waiters, host, cache } = this.context;
    const { peers, applier, snapshots, persister, scheduler, ticker, watchdog, hibernation } = this.#components;
    this.#stopped = error;
    for (const timed of [scheduler, ticker, watchdog]) {
      timed.stop();
    }
    this.#stopping.abort(error);
    this.group.stop(error);
    if (host !== undefined) {
      // Returns the cache's memory to the host's budget.
      cache.reset(cache.lastIndex);
    }
    this.#closing = closeAll(this.context, [snapshots, persister, applier, hibernation]);
    const event: NodeEvent = { type: 'stopped', error: error instanceof StoppedError ? null : error };
    try {
      callAll([() => peers.close(), () => events.emit(event), () => waiters.stop()]);
    } catch {
      // A listener threw. The other listeners were still called, and the node is already stopping.
    }
  }
}

/**
 * Stops the components, then closes the network and the stores. Resolves after `storageTimeoutMs` at the latest, so
 * that a store that hangs cannot block shutdown.
 */
async function closeAll(
  {
    nodeId,
    config,
    timers,
    logger,
    network,
    stateMachine,
    snapshotStore,
    logStore,
  }: Omit<CheckedDeps, 'onStartProgress'>,
  components: readonly { stop(): Promise<void> }[],
): Promise<void> {
  const { storageTimeoutMs } = config;
  const timedOut = Promise.withResolvers<void>();
  const timer = timers.setTimer(storageTimeoutMs, () => {
    const advice = 'their files stay locked until the process exits';
    logger.error({ nodeId }, `the stores were not closed within ${storageTimeoutMs} ms: ${advice}`);
    timedOut.resolve();
  });
  const close = async (): Promise<void> => {
    await Promise.allSettled([network.close(), ...components.map((component) => component.stop())]);
    await Promise.allSettled([stateMachine.close(), snapshotStore.close()]);
    // The log store holds the directory lock. A process that waits for the lock must find everything else closed.
    await Promise.allSettled([logStore.close()]);
  };
  await Promise.race([close(), timedOut.promise]);
  timer.cancel();
}
