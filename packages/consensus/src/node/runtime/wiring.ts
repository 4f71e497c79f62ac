/**
 * Constructs the components that perform I/O for a group, and connects them. Every constructor call lists what the
 * component depends on.
 *
 * ```text
 *              effects
 *   Group ───> EffectRouter ──> Persister   writes entries and votes, then releases the messages that depend on them
 *     ^                     ──> Peers       sends messages and entries to other nodes
 *     │ inputs              ──> Applier     applies committed entries and resolves their proposals
 *     │                     ──> Snapshots   builds, sends and installs snapshots
 *   Inbound, Ticker and the four components above
 * ```
 *
 * `StepScheduler` decides when the group processes its inputs. `Watchdog` runs the periodic checks.
 */

import { BackgroundTask } from '../../base/background-task.ts';
import { callAll } from '../../base/call-all.ts';
import { gracePeriodMs } from '../../base/config.ts';
import type { Timers } from '../../base/ports/clock.ts';
import type { InboundHandler, PeerConnection } from '../../base/ports/network.ts';
import { Activity } from '../../cluster/activity.ts';
import { Coordinator } from '../../cluster/coordinator.ts';
import { CopiedStore } from '../../cluster/copied-store.ts';
import { DiskSpace, HostDiskSpace } from '../../cluster/disk-space.ts';
import { HealthChecks } from '../../cluster/health-checks.ts';
import { LeaderWork } from '../../cluster/leader-work.ts';
import { MovedMembers } from '../../cluster/moved-members.ts';
import { Reporter } from '../../cluster/reporter.ts';
import { StateCheck, type StateCheckDeps } from '../../cluster/state-check.ts';
import type { NodeId } from '../../core/ids.ts';
import { Applier } from '../../engine/apply/applier.ts';
import { BatchSender } from '../../engine/calls/forward-batch.ts';
import { Forwarder } from '../../engine/calls/forwarder.ts';
import { EffectRouter } from '../../engine/effect-router.ts';
import { Hibernation } from '../../engine/hibernation.ts';
import { Peers } from '../../engine/replication/peers.ts';
import { Persister } from '../../engine/replication/persister.ts';
import { type FoundSnapshot, Snapshots, type SnapshotsDeps } from '../../engine/snapshot/snapshots.ts';
import { StepScheduler, Ticker } from '../../engine/step-scheduler.ts';
import { storageTimeoutError } from '../../engine/storage-timeout.ts';
import { Watchdog } from '../../engine/watchdog.ts';
import { Inbound } from '../rpc/inbound.ts';
import { leaderHandlers } from '../rpc/leader-handlers.ts';
import { RpcServer } from '../rpc/server.ts';
import { EventLog } from '../telemetry/event-log.ts';
import { eventSource } from '../telemetry/event-messages.ts';
import type { NodeContext } from './context.ts';

export interface Components {
  // Per process: connections, the log writer, disk space and timers.
  readonly peers: Peers;
  readonly inbound: InboundHandler;
  readonly movedMembers: MovedMembers;
  readonly copiedStore: CopiedStore;
  readonly persister: Persister;
  readonly diskSpace: DiskSpace;
  readonly scheduler: StepScheduler;
  readonly ticker: Ticker;
  readonly watchdog: Watchdog;

  // Per Raft group.
  readonly router: EffectRouter;
  readonly applier: Applier;
  readonly snapshots: Snapshots;
  readonly forwarder: Forwarder;
  readonly batchSender: BatchSender;
  readonly server: RpcServer;
  readonly reporter: Reporter;
  readonly coordinator: Coordinator;
  readonly activity: Activity;
  readonly leaderWork: LeaderWork;
  readonly hibernation: Hibernation;
}

/** Constructs all components without starting them. Callbacks may refer to components that are constructed later. */
export function createComponents(context: NodeContext, found: FoundSnapshot, onHibernated: () => void): Components {
  const movedMembers = createMovedMembers(context, () => router.syncPeers());
  const peers = createPeers(context, movedMembers);
  const connection = (peer: NodeId): PeerConnection | null => peers.connection(peer);
  const applier = createApplier(context, () => snapshots);
  const stateCheck = createStateCheck(context, {
    sendState: (to) => snapshots.sender.sendState(to, context.group.status.term),
    onChange: () => reporter.flush(),
  });
  const snapshots: Snapshots = createSnapshots(context, { applier, connection, stateCheck }, found);
  const persister = createPersister(context, snapshots, () => router);
  const forwarder = createForwarder(context, movedMembers, connection, () => router.syncPeers());
  const healthChecks = createHealthChecks(context, { peers, persister });
  const hibernation = createHibernation(context, snapshots, onHibernated);
  const routed = { peers, persister, applier, snapshots, forwarder, hibernation };
  const router: EffectRouter = createRouter(context, healthChecks, routed);
  const copiedStore = createCopiedStore(context);
  const { diskSpace, reporter, coordinator, activity, leaderWork } = createReporting(context, stateCheck, connection);
  const server = createServer(context, { movedMembers, snapshots, coordinator, forwarder, activity });
  const inbound = createInbound(context, { movedMembers, copiedStore, server });
  const ticked = [healthChecks, forwarder, movedMembers, copiedStore, diskSpace, reporter, coordinator, activity];
  const checks =
    context.host === undefined
      ? createChecks(context, [...ticked, leaderWork])
      : createReplicaChecks(context, healthChecks, { forwarder, reporter, coordinator, leaderWork, router });
  const watchdog = createWatchdog(context, checks, { persister, snapshots });
  const ticker = createTicker(context);
  const scheduler = createScheduler(context, { router, ticker, applier });
  return {
    ...routed,
    inbound,
    movedMembers,
    copiedStore,
    diskSpace,
    scheduler,
    ticker,
    watchdog,
    router,
    batchSender: createBatchSender(context, forwarder),
    server,
    reporter,
    coordinator,
    activity,
    leaderWork,
  };
}

type ConnectionLookup = (peer: NodeId) => PeerConnection | null;

function createTicker({ clock, timers, host, post }: NodeContext): Ticker {
  const tickerTimers: Timers = {
    setTimer: (delayMs, callback) => timers.setTimer(delayMs, callback),
    scheduleImmediate: (callback) => (host?.turn ?? timers).scheduleImmediate(callback),
  };
  return new Ticker(clock, tickerTimers, () => post({ type: 'tick' }));
}

function createScheduler(
  { group, clock, timers, host, waiters, fail }: NodeContext,
  { router, ticker, applier }: Pick<Components, 'router' | 'ticker' | 'applier'>,
): StepScheduler {
  return new StepScheduler({
    group,
    clock,
    timers: host?.turn ?? timers,
    execute: (effect) => router.execute(effect),
    onTurn: () => {
      ticker.arm(group.core.deadlineMs);
      applier.advance();
      waiters.onChange();
    },
    onFailure: fail,
  });
}

function createRouter(
  { group, cache, events }: NodeContext,
  healthChecks: HealthChecks,
  components: Pick<Components, 'peers' | 'persister' | 'applier' | 'snapshots' | 'forwarder' | 'hibernation'>,
): EffectRouter {
  const { peers, persister, applier, snapshots, forwarder, hibernation } = components;
  return new EffectRouter({
    group,
    cache,
    events,
    peers,
    persister,
    applier,
    snapshots,
    hibernation,
    hasCallsTo: (peer) => forwarder.hasCallsTo(peer),
    onDivergedLog: (effect) => healthChecks.onDivergedLog(effect),
    onRejectedClaim: (effect) => healthChecks.onRejectedClaim(effect),
  });
}

function createHibernation(
  { group, hooks, waiters, fail }: NodeContext,
  snapshots: Snapshots,
  onHibernated: () => void,
): Hibernation {
  const isBusy = (): boolean => group.calls.size > 0 || waiters.hasWaits || snapshots.isBusy;
  return new Hibernation({ group, hooks, isBusy, onHibernated, fail });
}

function createPersister(
  { logStore, clock, observer, fail }: NodeContext,
  snapshots: Snapshots,
  router: () => EffectRouter,
): Persister {
  return new Persister({
    logStore,
    clock,
    observer,
    install: (effect) => snapshots.receiver.install(effect),
    onDurable: (seq, messages) => router().onDurable(seq, messages),
    onFailure: fail,
  });
}

function createPeers(context: NodeContext, movedMembers: MovedMembers): Peers {
  const { nodeId, config, clock, observer, network, logStore, cache, events, health, group, post, fail } = context;
  return new Peers({
    nodeId,
    config,
    clock,
    observer,
    network,
    logStore,
    cache,
    events,
    health,
    leaderId: () => group.core.leaderId,
    isCurrent: ({ term }) => group.core.isLeader && group.status.term === term,
    locate: (id, node) => movedMembers.locate(id, node),
    onMessage: (from, message) => post({ type: 'message', from, message, replyId: 0 }),
    onSent: ({ to, epoch, fromIndex, isUnsized }, toIndex) => {
      // The core does not know the sizes of entries written before it started, so it needs to learn where the append
      // ended.
      if (isUnsized) {
        post({ type: 'replicated', to, epoch, fromIndex, toIndex });
      }
    },
    onLost: (peer) => post({ type: 'peer-unreachable', peer }),
    onReadFailure: fail,
  });
}

function createApplier(context: NodeContext, snapshots: () => Snapshots): Applier {
  const { stateMachine, logStore, cache, clock, timers, observer, group, codec, events, waiters, fail } = context;
  return new Applier(
    {
      stateMachine,
      logStore,
      cache,
      clock,
      timers,
      observer,
      codec,
      snapshots: () => snapshots().builder,
      claim: (entry) => group.batches.claim(entry),
      onRequestFailed: (logId, { isUndone, error }) => events.emit({ type: 'request-failed', logId, isUndone, error }),
      onApplied: () => {
        group.onApplied();
        waiters.onChange();
      },
      onEntryEnd: (lastIndex, firstIndex) => snapshots().onApplied(lastIndex, firstIndex),
      onFailure: fail,
    },
    group.applyQueue,
  );
}

function createStateCheck(
  { nodeId, events, health, group, stateMachine, snapshotStore }: NodeContext,
  { sendState, onChange }: Pick<StateCheckDeps, 'sendState' | 'onChange'>,
): StateCheck {
  return new StateCheck({ nodeId, events, health, group, stateMachine, snapshotStore, sendState, onChange });
}

function createSnapshots(
  context: NodeContext,
  { applier, connection, stateCheck }: Pick<SnapshotsDeps, 'applier' | 'connection' | 'stateCheck'>,
  found: FoundSnapshot,
): Snapshots {
  const { nodeId, config, clock, timers, random, events, health, fail } = context;
  const { group, stateMachine, snapshotStore, logStore, cache } = context;
  return new Snapshots(
    {
      nodeId,
      config,
      clock,
      timers,
      random,
      events,
      health,
      fail,
      group,
      stateMachine,
      snapshotStore,
      logStore,
      cache,
      applier,
      connection,
      stateCheck,
    },
    found,
  );
}

function createForwarder(
  { config, clock, timers, group, stopped }: NodeContext,
  movedMembers: MovedMembers,
  connection: ConnectionLookup,
  syncPeers: () => void,
): Forwarder {
  const { core, proposals } = group;
  return new Forwarder({
    config,
    clock,
    timers,
    proposals,
    connection,
    hint: () => movedMembers.locateLeader(group.status),
    contactMs: () => {
      if (core.isLeader) {
        return core.quorumContactMs(clock.nowMs());
      }
      return core.leaderId === null ? null : group.status.electionResetMs;
    },
    onFormerLeaderCallEnd: () => {
      if (stopped() === null) {
        syncPeers();
      }
    },
  });
}

function createBatchSender(
  { clock, timers, config, group, stopSignal }: NodeContext,
  forwarder: Forwarder,
): BatchSender {
  return new BatchSender({
    clock,
    timers,
    config,
    group,
    stopSignal,
    call: (request, timeoutMs) => forwarder.call('forward', request, { timeoutMs }),
  });
}

function createServer(
  { config, clock, codec, events, group, responses, stateMachine, hooks }: NodeContext,
  components: Pick<Components, 'movedMembers' | 'snapshots' | 'coordinator' | 'forwarder' | 'activity'>,
): RpcServer {
  const { movedMembers, snapshots, coordinator, forwarder, activity } = components;
  return new RpcServer({
    group,
    codec,
    events,
    forwarder,
    leaderHint: () => movedMembers.locateLeader(group.status),
    handlers: {
      ...leaderHandlers({
        config,
        clock,
        group,
        responses,
        codec,
        hooks,
        supportsSessions: stateMachine.supportsSessions,
        tracing: () => forwarder.tracing,
      }),
      snapshot: (chunk, { from, timeoutMs }) => snapshots.receiver.take(from, chunk, timeoutMs),
      report: (report, { from }) => {
        hooks.results?.compare(from, report.results ?? []);
        activity.addLatencies(from, report.details?.latencyCounts ?? []);
        return coordinator.handleReport(from, report);
      },
    },
  });
}

function createInbound(
  context: NodeContext,
  { movedMembers, copiedStore, server }: Pick<Components, 'movedMembers' | 'copiedStore' | 'server'>,
): Inbound {
  const { nodeId, config, timers, network, logger, observer, identity, events, stopped, group, stateMachine, post } =
    context;
  return new Inbound({
    nodeId,
    observer,
    config,
    timers,
    network,
    logger,
    identity,
    events,
    stopped,
    group,
    stateMachine,
    post,
    hooks: context.hooks,
    movedMembers,
    copiedStore,
    server,
  });
}

function createMovedMembers(context: NodeContext, onMoved: () => void): MovedMembers {
  const { nodeId, address, config, clock, timers, network, logger, identity, health, events, stopSignal, fail, group } =
    context;
  return new MovedMembers({
    nodeId,
    address,
    config,
    clock,
    timers,
    network,
    logger,
    identity,
    health,
    events,
    stopSignal,
    fail,
    group,
    onMoved,
  });
}

function createCopiedStore(context: NodeContext): CopiedStore {
  const { nodeId, config, clock, timers, network, identity, group, events, health, switches, stopSignal } = context;
  const copiedStore = new CopiedStore({
    logger: context.logger,
    nodeId,
    config,
    clock,
    timers,
    network,
    identity,
    group,
    events,
    health,
    switches,
    stopSignal,
  });
  if (context.host === undefined) {
    copiedStore.probeOnRoleChanges();
  }
  return copiedStore;
}

function createHealthChecks(
  { nodeId, config, clock, observer, events, health, group, switches, host }: NodeContext,
  { peers, persister }: Pick<Components, 'peers' | 'persister'>,
): HealthChecks {
  return new HealthChecks({
    nodeId,
    config,
    clock,
    observer,
    events,
    health,
    group,
    switches,
    oldestWriteMs: () => (host === undefined ? persister.oldestWriteMs : null),
    lastSendError: (peer) => peers.lastSendError(peer),
  });
}

function createReporting(
  context: NodeContext,
  stateCheck: StateCheck,
  connection: ConnectionLookup,
): Pick<Components, 'diskSpace' | 'reporter' | 'coordinator' | 'activity' | 'leaderWork'> {
  const { nodeId, config, clock, timers, logger, observer, logStore, events, health, stopSignal } = context;
  const { group, stateMachine, snapshotStore, switches, waiters, hooks, stopped, fail, host } = context;
  const activeVersion = (): number => stateMachine.version;
  const leaderWork = new LeaderWork({ nodeId, config, clock, logger, events, group, waiters, stopped, fail });
  const diskSpace = new DiskSpace({ nodeId, config, clock, logger, logStore, snapshotStore });
  const latencyCounts = (): readonly number[] => [...(observer.durations.get('propose.ms')?.counts ?? [])];
  const reporter = new Reporter({
    nodeId,
    config,
    clock,
    timers,
    stopSignal,
    group,
    health,
    switches,
    diskSpace: host === undefined ? diskSpace : new HostDiskSpace(host),
    stateCheck,
    hooks,
    maxVersion: stateMachine.versions.max,
    activeVersion,
    isReplica: host !== undefined,
    // The durations of a host are those of all its replicas.
    applyTimeMs: () => (host === undefined ? (observer.durations.get('apply.ms')?.sumMs ?? 0) : 0),
    latencyCounts,
    connection,
  });
  const coordinator = new Coordinator({
    nodeId,
    config,
    clock,
    logger,
    events,
    health,
    stopSignal,
    group,
    waiters,
    reporter,
    stateCheck,
    leaderWork,
    activeVersion,
  });
  const activity = new Activity({ nodeId, clock, group, latencyCounts });
  return { diskSpace, reporter, coordinator, leaderWork, activity };
}

/** Returns the checks that the watchdog runs once per heartbeat interval, in order. */
function createChecks(context: NodeContext, ticked: readonly { tick(): void }[]): readonly (() => void)[] {
  const eventLog = createEventLog(context);
  return [() => eventLog.look(), createFilesCheck(context), ...ticked.map((each) => () => each.tick())];
}

/**
 * Returns the checks of a replica, which omit those of the process. Health and policies are evaluated only once per
 * election timeout, unless the replica has something to report.
 */
function createReplicaChecks(
  context: NodeContext,
  healthChecks: HealthChecks,
  components: Pick<Components, 'forwarder' | 'reporter' | 'coordinator' | 'leaderWork' | 'router'>,
): readonly (() => void)[] {
  const { config, clock, group, stateMachine, fail } = context;
  const { forwarder, reporter, coordinator, leaderWork, router } = components;
  const eventLog = createEventLog(context);
  const filesCheck = new BackgroundTask(clock, fail);
  let dueMs = clock.nowMs() + config.electionTimeoutMinMs;
  const check = (): void => {
    forwarder.tick();
    leaderWork.tick();
    if (clock.nowMs() < dueMs && !reporter.hasNews) {
      return;
    }
    dueMs = clock.nowMs() + config.electionTimeoutMinMs;
    eventLog.look();
    filesCheck.run(() => stateMachine.checkFiles());
    router.trimCache();
    group.proposals.releaseBuffer();
    healthChecks.tick();
    reporter.tick();
    coordinator.tick();
  };
  return [check];
}

function createEventLog({ config, clock, logger, events, health, group, host }: NodeContext): EventLog {
  const electionMs = gracePeriodMs(config);
  return new EventLog({
    ...eventSource(group),
    clock,
    logger,
    events,
    health,
    electionMs,
    host,
  });
}

/** Stops the node if its files were removed or replaced. */
function createFilesCheck({ clock, logStore, snapshotStore, stateMachine, fail }: NodeContext): () => void {
  const task = new BackgroundTask(clock, fail);
  return () =>
    task.run(() => Promise.all([logStore.checkFiles?.(), snapshotStore.checkFiles?.(), stateMachine.checkFiles()]));
}

function createWatchdog(
  { config, clock, timers, observer, group, events, waiters, fail, host }: NodeContext,
  checks: readonly (() => void)[],
  { persister, snapshots }: Pick<Components, 'persister' | 'snapshots'>,
): Watchdog {
  return new Watchdog({
    clock,
    timers,
    observer,
    isReplica: host !== undefined,
    intervalMs: config.heartbeatIntervalMs,
    diskHangMs: config.electionTimeoutMaxMs,
    diskLostMs: config.storageTimeoutMs,
    oldestWriteMs: () => persister.oldestWriteMs,
    applyStartedMs: () => group.applyQueue.startedMs,
    onTick: () => callAll([...checks, () => waiters.onChange()]),
    onSlow: (what, ms) =>
      events.emit({ type: 'slow', what: what === 'apply' && snapshots.builder.isBuilding ? 'snapshot' : what, ms }),
    onDiskHang: () => group.stepDown(),
    onDiskLost: (ms) => fail(storageTimeoutError('write the log', ms)),
  });
}
