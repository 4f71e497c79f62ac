/**
 * What a node consists of, and who is told what happened:
 *
 * ```text
 *               effects            persist        onDurable
 *   Group ────> EffectRouter ────> Persister ───────────────> Group: the core may count on it; messages leave
 *     ^                      ────> Applier ─────────────────> whoever waits for a response, a read or a snapshot
 *     │ inputs               ────> Peers ───────────────────> other nodes
 *     │                      ────> Snapshots
 *   Turns, Ticker, Inbound, and all of the above
 * ```
 *
 * They are made in the constructor. Those that need one which is made later get a function that asks for it.
 */
import type { OutgoingMessage, ReplicateEffect } from '../core/effect.ts';
import type { LogId, LogIndex, NodeId } from '../core/ids.ts';
import type { Input } from '../core/input.ts';
import type { Status } from '../core/status.ts';
import type { BusyError, ConsensusError } from '../errors.ts';
import { StoppedError } from '../errors.ts';
import { Group } from '../group/group.ts';
import type { Proposal } from '../group/proposals.ts';
import type { LeaderHint } from '../group/refusal-error.ts';
import { FailedRequest } from '../ports/failed-request.ts';
import type { StoreIdentity } from '../ports/log-store.ts';
import type { InboundHandler, PeerConnection } from '../ports/network.ts';
import { Applier } from './apply/applier.ts';
import { ResponseCarrier } from './apply/response-carrier.ts';
import { callAll } from './call-all.ts';
import { DiskRoom } from './disk/disk-room.ts';
import { DurableGate } from './disk/durable-gate.ts';
import { LogCache } from './disk/log-cache.ts';
import { lostError } from './disk/patience.ts';
import { Persister } from './disk/persister.ts';
import { EffectRouter } from './effect-router.ts';
import { Identity } from './identity.ts';
import { Lookout } from './lookout.ts';
import type { RaftMetrics } from './metrics.ts';
import { answerRequest } from './peers/answer-request.ts';
import { CopiedStore } from './peers/copied-store.ts';
import { Drains } from './peers/drains.ts';
import { Forwarder } from './peers/forwarding.ts';
import { Inbound } from './peers/inbound.ts';
import { isFollowing } from './peers/is-following.ts';
import { MovedMembers } from './peers/moved-members.ts';
import { Peers } from './peers/peers.ts';
import { readMetrics } from './read-metrics.ts';
import type { CheckedParts } from './runtime-parts.ts';
import { Snapshots } from './snapshots/snapshots.ts';
import { closeRunning } from './start/closing.ts';
import type { StartState } from './start/recovery.ts';
import { Switches } from './switches.ts';
import { Ticker } from './ticker.ts';
import { Turns } from './turns.ts';
import type { NodeEvent } from './watch/events.ts';
import { Events } from './watch/events.ts';
import { Health } from './watch/health.ts';
import { makeLooks } from './watch/looks.ts';
import { Watchdog } from './watch/watchdog.ts';
import { WriteTrace } from './watch/write-trace.ts';

export abstract class Loops {
  readonly parts: CheckedParts;
  readonly events: Events = new Events();
  readonly health: Health;
  readonly identity: Identity;
  readonly inbound: InboundHandler;
  readonly group: Group;
  readonly responses: ResponseCarrier;
  readonly forwarder: Forwarder;
  readonly snapshots: Snapshots;
  readonly diskRoom: DiskRoom;
  readonly drains: Drains;
  readonly switches: Switches;
  readonly movedMembers: MovedMembers;
  readonly lookout: Lookout;
  readonly cache: LogCache;
  readonly #peers: Peers;
  readonly #turns: Turns;
  readonly #persister: Persister;
  readonly #gate: DurableGate;
  readonly #applier: Applier;
  readonly #router: EffectRouter;
  readonly #ticker: Ticker;
  readonly #watchdog: Watchdog;
  readonly #copiedStore: CopiedStore;
  readonly #trace: WriteTrace | undefined;
  readonly #stopping: AbortController = new AbortController();
  #stopped: ConsensusError | null = null;
  /** Resolves when everything is released; `null` while the node runs. */
  protected closing: Promise<void> | null = null;

  protected constructor(parts: CheckedParts, identity: StoreIdentity, initial: StartState) {
    const { config, clock, timers } = parts;
    const fail = (error: unknown): void => this.fail(error);
    const post = (input: Input): void => this.group.post(input);
    const connection = (peer: NodeId) => this.#peers.connection(peer);
    this.parts = parts;
    this.#trace = parts.trace && new WriteTrace(parts.nodeId, parts.trace);
    this.group = this.#makeGroup(parts, identity.instanceId, initial);
    const { events, group, stopSignal } = this;
    const { calls, proposals, reads, changes } = group;
    parts.observer.follow(events, parts);
    this.health = new Health({ ...parts, events, group, stopped: () => this.#stopped });
    this.identity = new Identity(parts, identity, fail);
    this.cache = new LogCache(initial.last.index, config.logCacheBytes);
    this.lookout = new Lookout({ clock, timers, metrics: () => this.metrics(), onFailure: fail });
    this.responses = new ResponseCarrier(parts.codec, (index) => proposals.isAwaited(index));
    this.forwarder = this.#makeForwarder(connection);
    this.#gate = new DurableGate(
      () => Math.min(group.core.durableIndex, this.#applier.applied.index),
      () => this.#turns.schedule(),
    );
    this.#turns = this.#makeTurns();
    this.#applier = this.#makeApplier(initial.applied);
    this.#peers = this.#makePeers();
    this.switches = new Switches(post, config);
    const own = {
      runtime: parts,
      events,
      health: this.health,
      group,
      calls,
      reads,
      changes,
      switches: this.switches,
      stopSignal,
      connection,
      fail,
    };
    const shared = { ...own, post, cache: this.cache, applier: this.#applier };
    this.snapshots = new Snapshots({ ...shared, whenDurable: (index) => this.#gate.pass(index) }, initial);
    this.diskRoom = new DiskRoom({ ...parts, ...own });
    this.drains = new Drains({ ...parts, ...own, metrics: () => this.metrics() });
    this.#persister = this.#makePersister();
    const onMoved = (): void => this.#router.syncPeers();
    this.movedMembers = new MovedMembers({ ...parts, ...own, identity: () => this.identity.local, onMoved });
    this.inbound = this.#makeInbound();
    this.#ticker = new Ticker(clock, timers, () => post({ type: 'tick' }));
    this.#watchdog = this.#makeWatchdog(connection);
    this.#copiedStore = new CopiedStore({ ...parts, ...own, identity: () => this.identity.local });
    this.#router = new EffectRouter({
      ...parts,
      ...own,
      cache: this.cache,
      persister: this.#persister,
      applier: this.#applier,
      snapshots: this.snapshots,
      peers: this.#peers,
    });
  }

  /** Why this node does nothing any more; `null` while it runs. */
  get stopped(): ConsensusError | null {
    return this.#stopped;
  }

  /** Aborted, with the reason, when the node stops. */
  get stopSignal(): AbortSignal {
    return this.#stopping.signal;
  }

  /** What the core shows of itself. */
  get status(): Status {
    return this.group.status;
  }

  get appliedLogId(): LogId {
    return this.#applier.applied;
  }

  leaderHint(): LeaderHint {
    return this.movedMembers.locateLeader(this.group.status);
  }

  metrics(): RaftMetrics {
    return readMetrics({
      nowMs: this.parts.clock.nowMs(),
      identity: this.identity.local,
      stopped: this.#stopped,
      appliedLogId: this.#applier.applied,
      group: this.group,
      freeDiskBytes: this.diskRoom.freeBytes,
      usedDiskBytes: this.diskRoom.usedBytes,
      draining: this.drains.granted,
      logCacheBytes: this.cache.bytes,
      isUnreachable: (peer) => this.#peers.isUnreachable(peer),
    });
  }

  /** Something broke that the node can't survive safely. */
  abstract fail(cause: unknown): void;

  /** Resolves when all that is known to be committed is applied. */
  protected async begin(): Promise<void> {
    this.#router.syncPeers();
    const { index } = this.group.status.committed;
    this.#applier.commit(index);
    await this.group.reads.whenApplied(index, { timeoutMs: Number.MAX_SAFE_INTEGER });
    if (this.#stopped !== null) {
      throw this.#stopped;
    }
    this.#ticker.arm(this.group.core.deadlineMs);
    this.#watchdog.start();
    this.#copiedStore.start();
  }

  /**
   * Ends them all. A listener that throws when told of it must keep neither the others from it, nor the stores from being
   * closed.
   */
  protected end(error: ConsensusError): void {
    this.#stop(error);
    this.closing = closeRunning(this.parts, [this.snapshots, this.#persister, this.#applier]);
    const event: NodeEvent = { type: 'stopped', error: error instanceof StoppedError ? null : error };
    try {
      callAll([() => this.#peers.close(), () => this.events.emit(event), () => this.lookout.stop()]);
    } catch {
      // There is nothing left that this could stop.
    }
  }

  #stop(error: ConsensusError): void {
    this.#stopped = error;
    this.#turns.stop();
    this.#ticker.stop();
    this.#watchdog.stop();
    this.#copiedStore.stop();
    this.#stopping.abort(error);
    this.group.stop(error);
    this.#gate.stop();
  }

  #receive(input: Input): void {
    this.#trace?.onInput(input);
    this.group.post(input);
  }

  #onTurn(): void {
    this.#trace?.onTurn();
    this.#ticker.arm(this.group.core.deadlineMs);
    this.#gate.advance();
    this.#applier.advance();
    this.forwarder.onTurn();
    this.lookout.onChange();
  }

  /** To the caller that waits for it; a request that failed is also told to those who watch the node. */
  #onResult(logId: LogId, result: unknown, nowMs: number): void {
    this.group.proposals.settle(logId, result, nowMs);
    if (result instanceof FailedRequest) {
      this.events.emit({ type: 'request-failed', logId, isUndone: result.isUndone, error: result.error });
    }
  }

  #onApplied(applied: LogId): void {
    this.#trace?.onApplied(applied.index);
    this.group.onApplied(applied);
    this.group.reads.onApplied(this.snapshots.readableIndex ?? 0);
    this.#gate.advance();
    this.snapshots.onApplied(applied.index);
    this.lookout.onChange();
  }

  /** A leader needs its own acknowledgement now; a follower only when it waits for something. */
  #onDurable(seq: number, messages: readonly OutgoingMessage[]): void {
    this.#trace?.onDurable(seq, messages);
    for (const outgoing of messages) {
      this.#router.send(outgoing);
    }
    const isAwaited = this.group.core.awaitsDisk || this.#gate.isAwaited || this.#applier.isHeldBack;
    const input: Input = { type: 'persisted', seq };
    if (isAwaited) {
      this.group.post(input);
    } else {
      this.group.postQuietly(input);
    }
  }

  /** The core waits to hear where an append ended whose sizes it does not know: entries from before its start. */
  #onSent({ to, epoch, fromIndex, isUnsized }: ReplicateEffect, toIndex: LogIndex): void {
    if (isUnsized) {
      this.group.post({ type: 'replicated', to, epoch, fromIndex, toIndex });
    }
  }

  #makeGroup(parts: CheckedParts, instanceId: string, initial: StartState): Group {
    const check = (payload: Uint8Array): void => {
      this.#trace?.onProposal();
      this.diskRoom.check();
      parts.stateMachine.checkTaken(payload);
      parts.codec.check(this.#peers.requireFitting(payload));
    };
    const hint = (): LeaderHint => this.leaderHint();
    const wholeIndex = (): LogIndex | null => this.snapshots.readableIndex;
    const appliedIndex = (): LogIndex => this.#applier.applied.index;
    const onMail = (): void => this.#turns.schedule();
    const forward = (proposal: Proposal): void => this.forwarder.place(proposal);
    return new Group({ ...parts, instanceId, hint, check, forward, appliedIndex, wholeIndex, onMail }, initial);
  }

  #makeForwarder(connection: (peer: NodeId) => PeerConnection | null): Forwarder {
    const { parts, group, responses } = this;
    const { calls, proposals, reads } = group;
    const hint = (): LeaderHint => this.leaderHint();
    const following = { isFollowing: (peer: NodeId) => isFollowing(group.core, parts.config, peer) };
    const onLeaderBusy = (error: BusyError): void => group.backlog.onLeaderBusy(error);
    return new Forwarder({
      ...parts,
      ...following,
      calls,
      proposals,
      reads,
      responses,
      hint,
      connection,
      onLeaderBusy,
    });
  }

  #makeTurns(): Turns {
    return new Turns({
      ...this.parts,
      group: this.group,
      execute: (effect) => {
        this.#trace?.onEffect(effect);
        this.#router.execute(effect);
      },
      onTurn: () => this.#onTurn(),
      onFailure: (error) => this.fail(error),
    });
  }

  #makeApplier(applied: LogId): Applier {
    const parts = {
      ...this.parts,
      cache: this.cache,
      durableIndex: () => this.group.core.durableIndex,
      keep: (logId: LogId, response: unknown) => this.responses.keep(logId, response),
      taker: () => this.snapshots.builder,
      onResult: (logId: LogId, result: unknown, nowMs: number) => this.#onResult(logId, result, nowMs),
      onApplied: (logId: LogId) => this.#onApplied(logId),
      onFailure: (error: unknown) => this.fail(error),
    };
    return new Applier(parts, applied);
  }

  #makePeers(): Peers {
    return new Peers({
      ...this.parts,
      cache: this.cache,
      events: this.events,
      configs: () => this.group.status.membership.membership.configs,
      isCurrent: ({ term }) => this.group.core.isLeader && this.group.status.term === term,
      health: this.health,
      locate: (id, node) => this.movedMembers.locate(id, node),
      onSent: (effect, toIndex) => this.#onSent(effect, toIndex),
      onReadFailure: (error) => this.fail(error),
      onTooLarge: (index) => this.snapshots.replaceEntry(index),
      onLost: (peer) => this.group.post({ type: 'peer-unreachable', peer }),
      onMessage: (from, message) => this.#receive({ type: 'message', from, message, replyId: 0 }),
    });
  }

  #makePersister(): Persister {
    return new Persister({
      ...this.parts,
      install: (effect) => this.snapshots.receiver.install(effect),
      onDurable: (seq, messages) => this.#onDurable(seq, messages),
      onFailure: (error) => this.fail(error),
    });
  }

  #makeInbound(): Inbound {
    return new Inbound({
      ...this.parts,
      events: this.events,
      calls: this.group.calls,
      identity: () => this.identity.local,
      membership: () => this.group.status.membership.membership,
      own: this.identity,
      moved: this.movedMembers,
      adoptCluster: (clusterId) => this.identity.adopt(clusterId),
      post: (input) => this.#receive(input),
      request: (from, request, signal) => answerRequest(this, from, request, signal),
      stopped: () => this.#stopped,
      onCopy: () => this.#copiedStore.met('which sent a message to this one'),
    });
  }

  #makeWatchdog(connection: (peer: NodeId) => PeerConnection | null): Watchdog {
    const { parts, events, health, group } = this;
    const { config } = parts;
    const oldestWriteMs = (): number | null => this.#persister.oldestWriteMs;
    const appliedIndex = (): LogIndex => this.appliedLogId.index;
    const lossOf = (peer: NodeId): string | null => this.#peers.lossOf(peer);
    const looks = makeLooks({ ...parts, events, health, group, lossOf, oldestWriteMs, appliedIndex, connection });
    const looking = [...looks, this.forwarder, this.movedMembers, this.diskRoom, this.drains];
    return new Watchdog({
      ...this.parts,
      intervalMs: config.heartbeatIntervalMs,
      diskHangMs: config.electionTimeoutMaxMs,
      diskLostMs: config.storageTimeoutMs,
      oldestWriteMs,
      applyStartedMs: () => this.#applier.startedMs,
      onLook: () => callAll([...looking.map((each) => () => each.look()), () => this.lookout.onChange()]),
      onSlow: (what, ms) => this.events.emit({ type: 'slow', what, ms }),
      onDiskHang: () => group.giveUpLeading(),
      onDiskLost: (ms) => this.fail(lostError('write the log', ms)),
    });
  }
}
