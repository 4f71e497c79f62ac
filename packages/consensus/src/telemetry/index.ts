/**
 * Looking after running nodes: metrics and health, for Prometheus, OpenTelemetry and whoever restarts processes.
 *
 * @module zlayer-consensus/operations
 */

export type { ClusterStatus, Durations, MemberRole, MemberStatus } from './cluster-status.ts';
export type { HistoryLine } from './metrics-registry.ts';
export type { OpenTelemetryMeter } from './open-telemetry.ts';
export { reportMetrics } from './open-telemetry.ts';
export type { OperationsOptions, OperationsService, OperationsTarget } from './operations-service.ts';
export { operationsService } from './operations-service.ts';
export type { StatusUpdate } from './status-stream.ts';
export type { OpenTelemetryApi, TracedClient } from './trace-requests.ts';
export { traceRequests } from './trace-requests.ts';
