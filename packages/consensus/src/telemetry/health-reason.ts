/** What can speak against sending requests to a node. */

/** Every code, each explained in docs/operations/monitoring.md. */
export const HEALTH_CODES = [
  'STOPPED',
  'FATAL',
  'NO_CLUSTER',
  'NOT_MEMBER',
  'NO_LEADER',
  'LEADER_UNREACHABLE',
  'DRAINING',
  'CATCHING_UP',
  'LOG_STALLED',
  'LOG_INCOMPLETE',
  'SUPERSEDED',
  'LOG_DIVERGED',
  'COPIED_STORE',
  'STATE_DIVERGED',
  'SNAPSHOT_REFUSED',
  'SNAPSHOTS_FAIL',
  'DISK_SLOW',
  'NO_SPACE',
  'CLOCK_SKEW',
] as const;

/** docs/operations/monitoring.md says of each what to do. */
export type HealthCode = (typeof HEALTH_CODES)[number];

/**
 * What somebody must look after, while the node serves as well as before. All nodes may have such a reason at once: to send
 * requests to none of them would make it worse.
 */
export const HEALTH_WARNINGS: ReadonlySet<HealthCode> = new Set([
  'SNAPSHOTS_FAIL',
  'DISK_SLOW',
  'NO_SPACE',
  'CLOCK_SKEW',
]);

/** Why a node should get no traffic, or what somebody should look after. */
export interface HealthReason {
  /** Match on this; the message may change. */
  readonly code: HealthCode;
  /** What is wrong, with the numbers, and what to do. */
  readonly message: string;
}

/** For readiness probes and dashboards. */
export interface NodeHealth {
  /** No reason speaks against sending requests to this node; warnings don't. */
  readonly ready: boolean;
  readonly reasons: readonly HealthReason[];
}
