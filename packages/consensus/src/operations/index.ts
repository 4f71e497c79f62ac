/**
 * Monitoring of running nodes: health probes, the dashboard, and metrics and traces for Prometheus and OpenTelemetry.
 *
 * @module zlayer-consensus/operations
 */

export type { CommandOutcome, CommandUsage } from '../base/telemetry/command-tallies.ts';
export type { HealthCode, HealthReason } from '../base/telemetry/health-reason.ts';
export { HEALTH_CODES, HEALTH_WARNINGS } from '../base/telemetry/health-reason.ts';
export type { AppStatus, EffectQueueStatus, EffectStatus, ReplicationStatus } from '../base/telemetry/metrics.ts';
export type { ActivitySample } from '../cluster/activity.ts';
export type { MemberHealth } from '../cluster/cluster-view.ts';
export type { ProgressState } from '../core/leader/progress.ts';
export type { SnapshotProgress } from '../engine/snapshot/snapshot-sender.ts';
export type {
  ClusterStatus,
  Durations,
  MemberDetails,
  MemberRole,
  MemberStatus,
  NodeUpdate,
} from '../node/service/cluster-status.ts';
export type { Usage } from '../node/service/usage.ts';
export type { HistoryLine } from '../node/telemetry/metrics-registry.ts';
export type { OpenTelemetryMeter } from './open-telemetry.ts';
export { reportMetrics } from './open-telemetry.ts';
export type { OperationsOptions, OperationsService, OperationsTarget } from './operations-service.ts';
export { operationsService } from './operations-service.ts';
export type { PromClientRegistry } from './prom-client.ts';
export { registerMetrics } from './prom-client.ts';
export type { LeaderUpdate, StatusUpdate } from './status-stream.ts';
export type { OpenTelemetryApi, TracedClient } from './trace-requests.ts';
export { traceRequests } from './trace-requests.ts';
