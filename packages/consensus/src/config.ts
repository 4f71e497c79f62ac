/** The configuration of a node: defaults, and one check of the whole. */

import { ConfigError, type ConfigProblem } from './base/errors.ts';
import { type Check, flag, positiveInteger } from './base/field-checks.ts';

/** Times are in ms, sizes in bytes. See docs/reference/configuration.md for how to tune each field. */
export interface ConsensusConfig {
  /** The cluster's name. Stores and nodes with a different name are refused. Default `'zlayer'`. */
  readonly clusterName: string;
  /** A follower campaigns after hearing nothing for a time drawn anew from [min, max). Defaults 1500 and 3000. */
  readonly electionTimeoutMinMs: number;
  readonly electionTimeoutMaxMs: number;
  /** How often a leader says that it is alive. Default 200; at most a third of `electionTimeoutMinMs` is sensible. */
  readonly heartbeatIntervalMs: number;
  /**
   * Build a snapshot after each entry whose index is a multiple of this; 0 = off. Default 10 000. After a snapshot of
   * over 1 MiB, the next one waits until the log is about as large. From the default on, this count gives about one
   * a second at most, if the log is on a disk.
   */
  readonly snapshotLogsSinceLast: number;
  /**
   * Also build a snapshot when the log has grown by this many bytes, or by the last snapshot's size if larger; 0 = off.
   * It also caps the log kept before a snapshot. Default 64 MiB.
   */
  readonly snapshotLogBytesSinceLast: number;
  /** Entries before a snapshot that stay in the log, for followers a little behind. Default 1000. */
  readonly maxInSnapshotLogToKeep: number;
  /** Maximum entries per append. Default 300. */
  readonly maxPayloadEntries: number;
  /** Maximum bytes per append; a larger entry is sent alone. Default 1 MiB. */
  readonly maxPayloadBytes: number;
  /** Maximum unanswered appends per peer. Default 32. */
  readonly maxInflightAppends: number;
  /** Maximum unanswered bytes per peer. Default 16 MiB, which allows 160 MB/s at a round trip of 100 ms. */
  readonly maxInflightBytes: number;
  /**
   * In a burst of small writes, a follower that commits do not wait for gets one append in this time, unless it asks the
   * leader for writes or reads itself. It lags by as much, and so does one write when another follower fails. 0 = every
   * follower gets every write at once. Default 2.
   */
  readonly deferredAppendIntervalMs: number;
  /** Maximum bytes proposed but not yet applied; beyond it `propose` fails with `BUSY`. Default 32 MiB. */
  readonly maxUncommittedBytes: number;
  /** Requests that would queue for longer than this fail with `BUSY`. Default 500. */
  readonly maxQueueDelayMs: number;
  /** Largest encoded request. Default 8 MiB. */
  readonly maxRequestBytes: number;
  /** Maximum reads awaiting confirmation. Default 65 536. */
  readonly maxPendingReads: number;
  /** Bytes of the newest entries kept in memory. Default 32 MiB. */
  readonly logCacheBytes: number;
  /** How long a single exchange with a peer may take. Default 5000. */
  readonly rpcTimeoutMs: number;
  /** A snapshot transfer that stalls for this long is abandoned. Default 60 000. */
  readonly snapshotTimeoutMs: number;
  /**
   * The node stops if a store is silent, or out of file descriptors or memory, for this long; shutdown waits no longer.
   * Default 30 000.
   */
  readonly storageTimeoutMs: number;
  /**
   * Writes fail with `NO_SPACE` unless a majority of the voters has this much free disk space; reads continue. 0 = off:
   * a node stops when its disk is full. Default 256 MiB.
   */
  readonly minFreeDiskBytes: number;
  /** Size of the pieces a snapshot is sent in. Default 256 KiB. */
  readonly snapshotChunkBytes: number;
  /** The default of `timeoutMs` for `propose`, reads and membership calls. Default 10 000. */
  readonly proposeTimeoutMs: number;
  /** Ask for pre-votes before an election. Default true. */
  readonly preVote: boolean;
  /** A leader that hears from no quorum steps down. Default true. */
  readonly checkQuorum: boolean;
  /** Allow reads that rely on clocks running at about the same speed. Default false. */
  readonly leaseReads: boolean;
  /** The fraction by which clocks may drift apart; it shortens the lease. Default 0.1. */
  readonly clockDriftBound: number;
  /** The initial values of switches that `Raft.runtimeConfig()` documents and can change. Default true. */
  readonly enableTick: boolean;
  readonly enableHeartbeat: boolean;
  readonly enableElect: boolean;
}

/** The defaults of the Rust crate, and ours where it has none. */
export const DEFAULT_CONFIG: ConsensusConfig = Object.freeze({
  clusterName: 'zlayer',
  electionTimeoutMinMs: 1500,
  electionTimeoutMaxMs: 3000,
  heartbeatIntervalMs: 200,
  snapshotLogsSinceLast: 10_000,
  snapshotLogBytesSinceLast: 64 * 1024 * 1024,
  maxInSnapshotLogToKeep: 1000,
  maxPayloadEntries: 300,
  maxPayloadBytes: 1024 * 1024,
  maxInflightAppends: 32,
  maxInflightBytes: 16 * 1024 * 1024,
  deferredAppendIntervalMs: 2,
  maxUncommittedBytes: 32 * 1024 * 1024,
  maxQueueDelayMs: 500,
  maxRequestBytes: 8 * 1024 * 1024,
  maxPendingReads: 65_536,
  logCacheBytes: 32 * 1024 * 1024,
  rpcTimeoutMs: 5000,
  snapshotTimeoutMs: 60_000,
  storageTimeoutMs: 30_000,
  minFreeDiskBytes: 256 * 1024 * 1024,
  snapshotChunkBytes: 256 * 1024,
  proposeTimeoutMs: 10_000,
  preVote: true,
  checkQuorum: true,
  leaseReads: false,
  clockDriftBound: 0.1,
  enableTick: true,
  enableHeartbeat: true,
  enableElect: true,
});

const counter: Check = (value) =>
  Number.isSafeInteger(value) && (value as number) >= 0 ? null : 'must be an integer that is not negative';
const text: Check = (value) =>
  typeof value === 'string' && value.length > 0 ? null : 'must be a text that is not empty';
const fraction: Check = (value) =>
  typeof value === 'number' && value >= 0 && value < 1 ? null : 'must be at least 0 and less than 1';

const CHECKS: { readonly [Field in keyof ConsensusConfig]: Check } = {
  clusterName: text,
  electionTimeoutMinMs: positiveInteger,
  electionTimeoutMaxMs: positiveInteger,
  heartbeatIntervalMs: positiveInteger,
  snapshotLogsSinceLast: counter,
  snapshotLogBytesSinceLast: counter,
  maxInSnapshotLogToKeep: counter,
  maxPayloadEntries: positiveInteger,
  maxPayloadBytes: positiveInteger,
  maxInflightAppends: positiveInteger,
  maxInflightBytes: positiveInteger,
  deferredAppendIntervalMs: counter,
  maxUncommittedBytes: positiveInteger,
  maxQueueDelayMs: positiveInteger,
  maxRequestBytes: positiveInteger,
  maxPendingReads: positiveInteger,
  logCacheBytes: positiveInteger,
  rpcTimeoutMs: positiveInteger,
  snapshotTimeoutMs: positiveInteger,
  storageTimeoutMs: positiveInteger,
  minFreeDiskBytes: counter,
  snapshotChunkBytes: positiveInteger,
  proposeTimeoutMs: positiveInteger,
  preVote: flag,
  checkQuorum: flag,
  leaseReads: flag,
  clockDriftBound: fraction,
  enableTick: flag,
  enableHeartbeat: flag,
  enableElect: flag,
};

/**
 * Completes a partial configuration with the defaults and checks it as a whole.
 * @throws ConfigError listing every problem, each with field, value and rule
 */
export function resolveConfig(partial: Partial<ConsensusConfig> = {}): ConsensusConfig {
  const config: ConsensusConfig = { ...DEFAULT_CONFIG, ...partial };
  const problems = [...unknownFields(partial), ...invalidFields(config)];
  const invalid = new Set(problems.map(({ field }) => field));
  problems.push(...conflicts(config, (...fields) => fields.every((field) => !invalid.has(field))));
  if (problems.length > 0) {
    throw new ConfigError(problems);
  }
  return Object.freeze(config);
}

function unknownFields(partial: Partial<ConsensusConfig>): ConfigProblem[] {
  return Object.entries(partial)
    .filter(([field]) => !Object.hasOwn(CHECKS, field))
    .map(([field, value]) => ({ field, value, rule: 'is not a configuration field' }));
}

function invalidFields(config: ConsensusConfig): ConfigProblem[] {
  const problems: ConfigProblem[] = [];
  for (const field of Object.keys(CHECKS) as (keyof ConsensusConfig)[]) {
    const rule = CHECKS[field](config[field]);
    if (rule !== null) {
      problems.push({ field, value: config[field], rule });
    }
  }
  return problems;
}

/** Rules between fields; `areValid` tells whether the fields themselves are in order. */
function conflicts(
  config: ConsensusConfig,
  areValid: (...fields: (keyof ConsensusConfig)[]) => boolean,
): ConfigProblem[] {
  const { electionTimeoutMinMs: min, electionTimeoutMaxMs: max, heartbeatIntervalMs, maxRequestBytes } = config;
  const problems: ConfigProblem[] = [];
  if (areValid('electionTimeoutMinMs', 'electionTimeoutMaxMs') && min >= max) {
    const rule = `must be less than electionTimeoutMaxMs (${max})`;
    problems.push({ field: 'electionTimeoutMinMs', value: min, rule });
  }
  if (areValid('heartbeatIntervalMs', 'electionTimeoutMinMs') && heartbeatIntervalMs >= min) {
    const rule = `must be less than electionTimeoutMinMs (${min}), or followers campaign between heartbeats`;
    problems.push({ field: 'heartbeatIntervalMs', value: heartbeatIntervalMs, rule });
  }
  if (areValid('maxRequestBytes', 'maxUncommittedBytes') && maxRequestBytes > config.maxUncommittedBytes) {
    const rule = `must not exceed maxUncommittedBytes (${config.maxUncommittedBytes})`;
    problems.push({ field: 'maxRequestBytes', value: maxRequestBytes, rule });
  }
  return problems;
}
