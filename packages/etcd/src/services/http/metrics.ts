/**
 * Prometheus metrics under etcd's names. They cover what the alerts and the dashboard in etcd's `contrib/mixin` use.
 */

import { handleOf } from 'zlayer-consensus/extension';
import { Histogram, histogramSeries, labelText } from 'zlayer-consensus/toolkit';
import type { Method } from '../../grpc/grpc-server.ts';
import { nameOfStatus } from '../../grpc/status.ts';
import type { Member } from '../../member/member.ts';
import { API_VERSION } from '../../wire/version.ts';

type Labels = Readonly<Record<string, string>>;
type Sample = readonly [labels: Labels, value: number | Histogram];

interface Metric {
  readonly name: string;
  readonly type: 'gauge' | 'counter' | 'histogram';
  readonly help: string;
  readonly samples: readonly Sample[];
}

const NO_SAMPLES: readonly Sample[] = [];

const metricOf =
  (type: Metric['type']) =>
  (name: string, value: Sample[1] | readonly Sample[], help: string): Metric => {
    const samples = typeof value === 'number' || value instanceof Histogram ? [[{}, value] as const] : value;
    return { name, type, help, samples };
  };
const gauge = metricOf('gauge');
const counter = metricOf('counter');
const histogram = metricOf('histogram');

/** Returns all metrics in Prometheus's text format. `methods` are the gRPC methods of the client API. */
export async function metricsText(member: Member, methods: readonly Method[]): Promise<string> {
  const all = [
    ...serverMetrics(member),
    ...(await diskMetrics(member)),
    ...peerMetrics(member),
    ...callMetrics(methods),
  ];
  return `${all.flatMap(linesOf).join('\n')}\n`;
}

function serverMetrics(member: Member): readonly Metric[] {
  const { currentLeader, state, committed, lastApplied, pendingProposals } = member.metrics();
  const leaderChanges = handleOf(member.node).measurements.counts.get('leader.changed') ?? 0;
  const { newest, oldest } = member.state.revisions;
  const { user, system } = process.cpuUsage();
  return [
    gauge('etcd_server_version', [[{ server_version: API_VERSION }, 1]], 'The version of the API.'),
    gauge('etcd_server_has_leader', Number(currentLeader !== null), 'Whether a leader exists.'),
    gauge('etcd_server_is_leader', Number(state === 'leader'), 'Whether this member is the leader.'),
    gauge('etcd_server_is_learner', Number(member.isLearner), 'Whether this member is a learner.'),
    counter('etcd_server_leader_changes_seen_total', leaderChanges, 'The number of leader changes seen.'),
    gauge('etcd_server_proposals_committed_total', committed.index, 'The number of committed entries.'),
    gauge('etcd_server_proposals_applied_total', lastApplied.index, 'The number of applied entries.'),
    gauge('etcd_server_proposals_pending', pendingProposals, 'The number of pending proposals.'),
    counter('etcd_server_proposals_failed_total', member.failedWrites, 'The number of writes that failed in Raft.'),
    gauge('etcd_debugging_mvcc_current_revision', newest, 'The current revision.'),
    gauge('etcd_debugging_mvcc_compact_revision', oldest, 'The oldest retained revision.'),
    gauge('process_resident_memory_bytes', process.memoryUsage.rss(), 'Resident memory size in bytes.'),
    counter('process_cpu_seconds_total', (user + system) / 1e6, 'Total user and system CPU time in seconds.'),
  ];
}

async function diskMetrics({ node, space }: Member): Promise<readonly Metric[]> {
  const { quotaBytes, writeDurations } = space.database;
  const fileBytes = await space.database.fileBytes();
  const { freeDiskBytes } = node.metrics();
  // Without a quota, report the size at which the disk is full, so that etcd's alerts about the quota still work.
  const fullDiskBytes = freeDiskBytes === null ? null : fileBytes + freeDiskBytes;
  const limitBytes = quotaBytes ?? fullDiskBytes ?? NO_SAMPLES;
  const logDurations = handleOf(node).measurements.durations.get('persist.ms') ?? new Histogram();
  return [
    gauge('etcd_mvcc_db_total_size_in_bytes', fileBytes, 'The size of the database files in bytes.'),
    gauge('etcd_mvcc_db_total_size_in_use_in_bytes', space.usedBytes, 'The size of the pages in use in bytes.'),
    gauge('etcd_server_quota_backend_bytes', limitBytes, 'The quota, or else the size at which the disk is full.'),
    histogram('etcd_disk_wal_fsync_duration_seconds', logDurations, 'The time to write and sync the log.'),
    histogram('etcd_disk_backend_commit_duration_seconds', writeDurations, 'The time to commit to the database.'),
  ];
}

function peerMetrics(member: Member): readonly Metric[] {
  const { counts, durations } = handleOf(member.node).measurements;
  const ofPeers = (read: (nodeId: number) => Sample[1] | undefined, label = 'To'): readonly Sample[] =>
    member.members().flatMap(({ ID, node }): Sample[] => {
      const value = node === null ? undefined : read(node.id);
      return value === undefined ? [] : [[{ [label]: ID.toString(16) }, value]];
    });
  const roundTrips = ofPeers((nodeId) => durations.get(`round-trip.${nodeId}.ms`));
  const failures = ofPeers((nodeId) => member.sendFailures.get(nodeId));
  const sent = ofPeers((nodeId) => counts.get(`sent.${nodeId}.bytes`));
  const received = ofPeers((nodeId) => counts.get(`received.${nodeId}.bytes`), 'From');
  return [
    counter('etcd_network_peer_sent_bytes_total', sent, 'Bytes sent to the peer.'),
    counter('etcd_network_peer_received_bytes_total', received, 'Bytes received from the peer.'),
    histogram(
      'etcd_network_peer_round_trip_time_seconds',
      roundTrips,
      "The round-trip time of the leader's heartbeats.",
    ),
    counter('etcd_network_peer_sent_failures_total', failures, 'Seconds in which the leader could not reach the peer.'),
  ];
}

function callMetrics(methods: readonly Method[]): readonly Metric[] {
  const started = methods.map((method): Sample => [labelsOf(method), method.metrics.startedCalls]);
  const handled = methods.flatMap((method) =>
    [...method.metrics.endedCalls].map(
      ([code, count]): Sample => [{ grpc_code: nameOfStatus(code), ...labelsOf(method) }, count],
    ),
  );
  const durations = methods
    .filter(({ metrics }) => metrics.startedCalls > 0)
    .map((method): Sample => [labelsOf(method), method.metrics.durations]);
  const total = (field: 'receivedBytes' | 'sentBytes') => methods.reduce((sum, { metrics }) => sum + metrics[field], 0);
  return [
    counter('grpc_server_started_total', started, 'The number of calls that have started.'),
    counter('grpc_server_handled_total', handled, 'The number of calls that have ended, by status.'),
    histogram('grpc_server_handling_seconds', durations, 'The duration of calls.'),
    counter(
      'etcd_network_client_grpc_received_bytes_total',
      total('receivedBytes'),
      'Bytes received from gRPC clients.',
    ),
    counter('etcd_network_client_grpc_sent_bytes_total', total('sentBytes'), 'Bytes sent to gRPC clients.'),
  ];
}

function labelsOf({ description }: Method): Labels {
  const [, service = '', method = ''] = description.path.split('/');
  return { grpc_method: method, grpc_service: service, grpc_type: grpcTypeOf(description) };
}

function grpcTypeOf({ isRequestStream, isResponseStream }: Method['description']): string {
  if (isRequestStream) {
    return 'bidi_stream';
  }
  return isResponseStream ? 'server_stream' : 'unary';
}

function linesOf({ name, type, help, samples }: Metric): readonly string[] {
  const values = samples.flatMap(([labels, value]) => {
    const series = Object.keys(labels).length === 0 ? name : name + labelText(labels);
    return typeof value === 'number' ? `${series} ${value}` : histogramLines(name, labels, value);
  });
  return [`# HELP ${name} ${help}`, `# TYPE ${name} ${type}`, ...values];
}

function histogramLines(name: string, labels: Labels, histogram: Histogram): string[] {
  return histogramSeries(labels, histogram).map(
    (series) => `${name}${series.suffix}${labelText(series.labels)} ${series.value}`,
  );
}
