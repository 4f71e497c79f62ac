/**
 * The settings of a run, apart from its faults. They are drawn from the seed, so that seeds cover many configurations.
 */

import type { NodeConfig } from '../../packages/consensus/src/base/config.ts';
import { withTuning } from '../../packages/consensus/src/base/tuning.ts';
import type { AutopilotOptions } from '../../packages/consensus/src/operations/autopilot.ts';
import type { SeededRandom } from '../../packages/testing/src/seeded-random.ts';

/** The drawn or given settings of a run. */
export interface SimSettings {
  /** Initial number of nodes, all of them voters. */
  readonly nodes: number;
  /** If true, one node bootstraps and the others are added one by one. Otherwise all bootstrap together. */
  readonly isGrownOneByOne: boolean;
  readonly config: Partial<NodeConfig>;
  /** Each time that a node starts, its election timeouts are multiplied by one of these factors. */
  readonly timeoutFactors: readonly number[];
  /** True if the state machine stores its state on disk, rather than rebuilding it from the snapshot and the log. */
  readonly isStateDurable: boolean;
  /** True if such a state buffers its changes and is its own snapshot, as in LMDB. */
  readonly isStateInPlace: boolean;
  readonly latencyMaxMs: number;
  readonly syncMaxMs: number;
  /** The maximum time to detect a broken connection. */
  readonly detectionMaxMs: number;
  /** See `VirtualNetworkDeps.goneHintRate`. */
  readonly goneHintRate: number;
  /** The probability that a process has `leaseReads` although `config` does not. */
  readonly leaseReadsRate: number;
  readonly driftMax: number;
  /** Maximum number of messages in flight on one connection. Further messages are dropped. */
  readonly maxInFlight: number;
  readonly clients: number;
  /** The mean pause of a client between two calls. */
  readonly thinkMs: number;
  /** The TTL of client sessions, or `null` for clients without sessions, which see unknown outcomes. */
  readonly sessionTtlMs: number | null;
  /** Autopilot options, or `null` if only the operator manages the membership. */
  readonly autopilot: AutopilotOptions | null;
  /** The fraction of calls that are reads. */
  readonly readShare: number;
  readonly registers: number;
  readonly lists: number;
}

/** Returns the longest possible election timeout, the unit in which other times are measured. */
export function timeUnitMs({ config, timeoutFactors }: SimSettings): number {
  return (config.electionTimeoutMaxMs ?? 3000) * Math.max(...timeoutFactors);
}

/** Draws the configuration of one process. Operators change settings node by node, so nodes may disagree. */
export function drawNodeConfig(settings: SimSettings, random: SeededRandom): Partial<NodeConfig> {
  const { config, timeoutFactors, leaseReadsRate } = settings;
  const factor = random.pick(timeoutFactors);
  const { electionTimeoutMinMs = 1500, electionTimeoutMaxMs = 3000 } = config;
  return withTuning({
    ...config,
    electionTimeoutMinMs: factor * electionTimeoutMinMs,
    electionTimeoutMaxMs: factor * electionTimeoutMaxMs,
    leaseReads: config.leaseReads === true || random.chance(leaseReadsRate),
  });
}

/** Clusters of three and five nodes are the most common in practice. */
const SIZES = [1, 2, 3, 3, 3, 3, 3, 4, 5, 5, 5, 7];

export function drawSettings(random: SeededRandom, nodes: number | null): SimSettings {
  const electionTimeoutMinMs = random.pick([150, 300, 300, 600]);
  const heartbeatIntervalMs = Math.floor(electionTimeoutMinMs / random.pick([3, 4, 5, 6]));
  const config = { electionTimeoutMinMs, electionTimeoutMaxMs: 2 * electionTimeoutMinMs, heartbeatIntervalMs };
  // Always draw this, so that later draws do not depend on whether `nodes` was given.
  const drawnNodes = random.pick(SIZES);
  const settings = {
    nodes: nodes ?? drawnNodes,
    isGrownOneByOne: random.chance(0.3),
    config: { clusterName: 'simulation', ...config, ...drawLimits(random, electionTimeoutMinMs) },
    isStateDurable: random.chance(0.3),
    isStateInPlace: false,
    latencyMaxMs: random.pick([1, heartbeatIntervalMs / 10, heartbeatIntervalMs / 4]),
    syncMaxMs: random.pick([0.5, 2, heartbeatIntervalMs / 4, heartbeatIntervalMs]),
    detectionMaxMs: random.pick([heartbeatIntervalMs, electionTimeoutMinMs, 4 * electionTimeoutMinMs]),
    goneHintRate: random.fork('hints').pick([0, 0.7, 1]),
    leaseReadsRate: random.fork('leases').pick([0, 0.4]),
    driftMax: random.pick([0, 0.001, 0.04]),
    maxInFlight: random.pick([4, 64, 1000]),
    clients: 1 + random.below(6),
    thinkMs: random.pick([20, 60, 200]),
    sessionTtlMs: null,
    autopilot: null,
    readShare: random.pick([0.2, 0.5, 0.8]),
    registers: 1 + random.below(4),
    lists: random.below(3),
    timeoutFactors: random.pick([[1], [1, 2], [1, 4]]),
  };
  return { ...settings, syncMaxMs: Math.min(settings.syncMaxMs, syncLimitMs(settings.config)) };
}

/**
 * With a tiny replication window, every few entries wait for a sync. Keep syncs fast enough for a new member to catch
 * up in time.
 */
function syncLimitMs({ maxPayloadEntries = 300, maxInflightAppends = 32 }: Partial<NodeConfig>): number {
  return maxPayloadEntries * maxInflightAppends <= 4 ? 10 : Number.POSITIVE_INFINITY;
}

/** Small limits trigger snapshots, backpressure and cache misses with little load. */
function drawLimits(random: SeededRandom, electionTimeoutMinMs: number): Partial<NodeConfig> {
  return {
    snapshotLogsSinceLast: random.pick([0, 5, 20, 100, 1000]),
    maxInSnapshotLogToKeep: random.pick([0, 2, 10, 1000]),
    snapshotLogBytesSinceLast: random.fork('log bytes').pick([0, 500, 5000, 67_108_864]),
    snapshotChunkBytes: random.pick([16, 100, 1000, 262_144]),
    maxPayloadEntries: random.pick([1, 2, 5, 300]),
    maxPayloadBytes: random.pick([100, 1000, 1_048_576]),
    maxInflightAppends: random.pick([1, 2, 4, 64]),
    maxInflightBytes: random.pick([200, 2000, 16_777_216]),
    deferredAppendIntervalMs: random.fork('spare peers').pick([0, 2, 20]),
    maxUncommittedBytes: random.pick([5000, 67_108_864]),
    maxRequestBytes: 4000,
    maxPendingReads: random.pick([3, 65_536]),
    logCacheBytes: random.pick([1, 1000, 33_554_432]),
    rpcTimeoutMs: random.pick([electionTimeoutMinMs, 5000]),
    snapshotTimeoutMs: random.pick([4 * electionTimeoutMinMs, 60_000]),
    proposeTimeoutMs: 10 * electionTimeoutMinMs,
    ...drawSwitches(random),
  };
}

function drawSwitches(random: SeededRandom): Partial<NodeConfig> {
  // The pinned seeds of tests and mutants depend on the position of each later draw.
  random.next();
  return { checkQuorum: random.chance(0.85), leaseReads: random.chance(0.5) };
}
