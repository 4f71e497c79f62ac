/** The life of a node: it opens its stores, makes a group and the loops around it, and runs until it fails or is shut down. */

import { CheckedCodec } from '../apply/checked-codec.ts';
import { ResponseCarrier } from '../apply/result-codec.ts';
import { SessionStateMachine } from '../apply/session-state-machine.ts';
import { callAll } from '../base/call-all.ts';
import { type ConsensusError, StoppedError } from '../base/errors.ts';
import { fatalError } from '../base/fatal-error.ts';
import { Identity } from '../cluster/identity.ts';
import type { LogId } from '../core/ids.ts';
import type { Input } from '../core/input.ts';
import type { Status } from '../core/status.ts';
import { Events, type NodeEvent } from '../telemetry/events.ts';
import { Health } from '../telemetry/health.ts';
import type { RaftMetrics } from '../telemetry/metrics.ts';
import { Meter } from '../telemetry/metrics-registry.ts';
import { readMetrics } from '../telemetry/read-metrics.ts';
import { closeOpened, closeRunning } from './closing.ts';
import { Lookout } from './condition-waiters.ts';
import { Group, type GroupHooks } from './group.ts';
import type { Host } from './host.ts';
import { LogCache } from './log-cache.ts';
import { type Loops, makeLoops } from './loops.ts';
import { type OpenedStores, openStores } from './open-stores.ts';
import type { LeaderHint } from './rejection-error.ts';
import type { CheckedParts, RuntimeParts } from './runtime-parts.ts';
import { Switches } from './switches.ts';
import { withPatientStores } from './timed-stores.ts';

export class Runtime {
  readonly group: Group;
  /** The ports, and what else all loops share. */
  readonly host: Host;
  readonly loops: Loops;
  readonly #stopping: AbortController = new AbortController();
  #stopped: ConsensusError | null = null;
  /** Resolves when everything is released; `null` while the node runs. */
  #closing: Promise<void> | null = null;

  /**
   * Opens the stores, brings them in line, starts the node. Resolves when all that is known to be committed is applied.
   * @throws CorruptionError, IdentityError, StorageError; everything that was opened is closed again
   */
  static async start(given: RuntimeParts): Promise<Runtime> {
    const codec = new CheckedCodec(given.codec, given.stateMachine, given.config.maxRequestBytes);
    const stateMachine = new SessionStateMachine(given.stateMachine, codec);
    const parts = { ...withPatientStores(given), observer: new Meter(given.observer), codec, stateMachine };
    try {
      const stores = await openStores(parts);
      const runtime = new Runtime(parts, stores);
      stores.onLateFailure(runtime.host.fail);
      await parts.network.open(runtime.loops.inbound, parts.config);
      await runtime.#begin();
      return runtime;
    } catch (error) {
      await closeOpened(parts);
      throw error;
    }
  }

  private constructor(parts: CheckedParts, stores: OpenedStores) {
    this.group = new Group({ ...parts, ...this.#hooks(), instanceId: stores.identity.instanceId }, stores.initial);
    this.host = this.#makeHost(parts, stores);
    this.loops = makeLoops(this.host, stores.initial);
  }

  /** Why this node does nothing any more; `null` while it runs. */
  get stopped(): ConsensusError | null {
    return this.#stopped;
  }

  /** What the core shows of itself. */
  get status(): Status {
    return this.group.status;
  }

  get appliedLogId(): LogId {
    return this.group.applyQueue.applied;
  }

  leaderHint(): LeaderHint {
    return this.loops.peers.leaderHint();
  }

  metrics(): RaftMetrics {
    return readMetrics(this.host, this.loops);
  }

  /** @throws FatalError or StoppedError when this node does nothing any more */
  assertRunning(): void {
    if (this.#stopped !== null) {
      throw this.#stopped;
    }
  }

  /** Something broke that the node can't survive safely: it answers and writes nothing more, and says why. */
  fail(cause: unknown): void {
    if (this.#stopped === null) {
      this.#end(fatalError(this.host.nodeId, cause));
    }
  }

  /** Stops taking calls, ends what is under way, and releases everything. Safe to call twice. */
  async shutdown(): Promise<void> {
    if (this.#closing === null) {
      this.#end(new StoppedError(this.host.nodeId));
    }
    await this.#closing;
  }

  #hooks(): GroupHooks {
    return {
      hint: () => this.leaderHint(),
      check: (payload) => {
        const { stateMachine, codec } = this.host;
        const { disk, peers } = this.loops;
        disk.room.check();
        stateMachine.checkTaken(payload);
        codec.check(peers.lines.requireFitting(payload));
      },
      forward: (proposal) => this.loops.peers.forwarder.place(proposal),
      onMail: () => this.loops.turns.schedule(),
    };
  }

  #makeHost(parts: CheckedParts, { identity, initial }: OpenedStores): Host {
    const { group } = this;
    const events = new Events();
    const fail = (error: unknown): void => this.fail(error);
    const metrics = (): RaftMetrics => this.metrics();
    const post = (input: Input): void => group.post(input);
    const shared = { ...parts, group, events, fail, metrics, post, stopped: () => this.#stopped };
    parts.observer.follow(events, parts);
    return {
      ...shared,
      stopSignal: this.#stopping.signal,
      cache: new LogCache(initial.last.index, parts.config.logCacheBytes),
      responses: new ResponseCarrier(parts.codec, (index) => group.proposals.isAwaited(index)),
      identity: new Identity(parts, identity, fail),
      switches: new Switches(post, parts.config),
      health: new Health(shared),
      lookout: new Lookout({ ...parts, metrics, onFailure: fail }),
    };
  }

  /** Resolves when all that is known to be committed is applied. */
  async #begin(): Promise<void> {
    const { peers, applier, ticker, watchdog } = this.loops;
    const { index } = this.status.committed;
    peers.sync();
    applier.commit(index);
    await this.group.reads.whenApplied(index, { timeoutMs: Number.MAX_SAFE_INTEGER });
    this.assertRunning();
    ticker.arm(this.group.core.deadlineMs);
    watchdog.start();
    peers.copiedStore.start();
  }

  /** A listener that throws when told of the end must keep neither the others from it, nor the stores from being closed. */
  #end(error: ConsensusError): void {
    const { events, lookout } = this.host;
    const { peers, applier, snapshots, disk, turns, ticker, watchdog } = this.loops;
    this.#stopped = error;
    for (const timed of [turns, ticker, watchdog, peers.copiedStore]) {
      timed.stop();
    }
    this.#stopping.abort(error);
    this.group.stop(error);
    this.#closing = closeRunning(this.host, [snapshots, disk.persister, applier]);
    const event: NodeEvent = { type: 'stopped', error: error instanceof StoppedError ? null : error };
    try {
      callAll([() => peers.lines.close(), () => events.emit(event), () => lookout.stop()]);
    } catch {
      // There is nothing left that this could stop.
    }
  }
}
