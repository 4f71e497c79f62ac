/** The replicas of one group, each a bare `Runtime` with fake stores, as a host starts them. */

import { FaultHub } from '../../../testing/src/fault-hub/fault-hub.ts';
import { MemLogStore } from '../../src/adapters/storage/memory/index.ts';
import { type NodeConfig, resolveNodeConfig } from '../../src/base/config.ts';
import type { StateMachine } from '../../src/base/ports/state-machine.ts';
import { wrapPlain } from '../../src/codec/session-bytes.ts';
import { firstEntry } from '../../src/core/handler/change-membership.ts';
import type { NodeId } from '../../src/core/ids.ts';
import type { HibernationHooks } from '../../src/engine/hibernation.ts';
import { replicaProfile, SharedResources } from '../../src/node/runtime/replica-profile.ts';
import { Runtime } from '../../src/node/runtime/runtime.ts';
import { addressOf, VIRTUAL_TIME_CONFIG } from './cluster.ts';
import { basicNode, drive } from './fake-node.ts';
import { RecordingLogger, RecordingObserver, SeededRandom, textCodec } from './fake-ports.ts';
import { encodeText, FakeStateMachine } from './fake-state-machine.ts';
import { FakeLogStore, FakeSnapshotStore } from './fake-stores.ts';
import { FakeTime } from './fake-time.ts';

/** The state that survives a restart of a replica. */
export interface ReplicaParts {
  readonly logStore: FakeLogStore;
  readonly snapshotStore: FakeSnapshotStore;
  readonly stateMachine: FakeStateMachine & Partial<StateMachine<unknown, unknown>>;
  readonly host: SharedResources;
  readonly hibernation: HibernationHooks;
}

export class ReplicaGroup {
  readonly time: FakeTime = new FakeTime();
  readonly random: SeededRandom = new SeededRandom(1);
  readonly hub: FaultHub = new FaultHub({ timers: this.time, random: this.random });
  readonly logger: RecordingLogger = new RecordingLogger();
  readonly fullDisks: Set<NodeId> = new Set();
  readonly ids: readonly NodeId[];
  readonly config: NodeConfig;
  readonly #parts = new Map<NodeId, ReplicaParts>();
  readonly #runtimes = new Map<NodeId, Runtime>();

  constructor(ids: readonly NodeId[] = [1, 2, 3], config: Partial<NodeConfig> = {}) {
    this.ids = ids;
    this.config = { ...resolveNodeConfig(), ...VIRTUAL_TIME_CONFIG, ...config };
    for (const id of ids) {
      this.#parts.set(id, {
        logStore: new FakeLogStore(new MemLogStore(), basicNode(id).instanceId),
        snapshotStore: new FakeSnapshotStore(),
        stateMachine: new FakeStateMachine(),
        hibernation: {},
        host: new SharedResources({
          clock: this.time,
          turn: this.time,
          config: this.config,
          observer: new RecordingObserver(),
          isCutOff: () => false,
          freeDiskBytes: () => null,
          hasDiskSpace: () => !this.fullDisks.has(id),
        }),
      });
    }
  }

  parts(id: NodeId): ReplicaParts {
    return required(this.#parts.get(id));
  }

  runtime(id: NodeId): Runtime {
    return required(this.#runtimes.get(id));
  }

  /** Writes the first entry to all logs, starts the replicas and elects replica 1. No time passes. */
  async found(): Promise<this> {
    const entry = firstEntry(new Map(this.ids.map((id) => [id, basicNode(id)])));
    for (const nodeId of this.ids) {
      const { logStore } = this.parts(nodeId);
      const { identity } = await logStore.open({ nodeId, clusterName: this.config.clusterName, newInstanceId: '' });
      await logStore.saveIdentity({ ...identity, clusterId: 'group' });
      await logStore.append([entry]);
      await logStore.close();
    }
    await this.start();
    this.runtime(1).campaign();
    await this.time.runTurns();
    return this;
  }

  /** Starts replicas from their stores, after any earlier instances have closed them. */
  async start(ids: readonly NodeId[] = this.ids): Promise<void> {
    const { time, random, logger, config } = this;
    for (const nodeId of ids) {
      await drive(time, this.#runtimes.get(nodeId)?.shutdown() ?? Promise.resolve());
      const address = addressOf(nodeId);
      const { host, hibernation, ...stores } = this.parts(nodeId);
      const deps = {
        ...stores,
        nodeId,
        address,
        config,
        codec: textCodec,
        network: this.hub.network(address),
        clock: time,
        timers: time,
        random,
        logger,
        onStartProgress: () => undefined,
      };
      const starting = Runtime.start(deps, replicaProfile(host, config, hibernation));
      this.#runtimes.set(nodeId, await drive(time, starting));
    }
  }

  /** Proposes on one replica, which may forward the request, and resolves with the response. */
  propose(id: NodeId, text: string): Promise<unknown> {
    const route = { mayForward: true, waitsForApply: true };
    const payload = wrapPlain(encodeText(text));
    return this.runtime(id).group.proposals.add(payload, { timeoutMs: 5000 }, (_, response) => response, route);
  }

  get hibernatedIds(): NodeId[] {
    return this.ids.filter((id) => this.runtime(id).hasHibernated);
  }
}

function required<T>(value: T | undefined): T {
  if (value === undefined) {
    throw new Error('there is no such replica');
  }
  return value;
}
