/**
 * The definition of every metric: its OpenTelemetry name and the source of its value. The Prometheus names are derived
 * from these. docs/reference/metrics.md lists the same metrics, with their alerts.
 */

import type { ConsensusConfig } from '../../base/config.ts';
import { HEALTH_CODES, type NodeHealth } from '../../base/telemetry/health-reason.ts';
import type { GroupMetrics, RaftMetrics } from '../../base/telemetry/metrics.ts';
import type { ClusterView } from '../../cluster/cluster-view.ts';
import { faultTolerance } from '../../cluster/policies.ts';
import type { MetricsRegistry } from '../../node/telemetry/metrics-registry.ts';

/** The data from which all metrics of one scrape are computed. */
export interface NodeSample {
  readonly metrics: RaftMetrics;
  readonly health: NodeHealth;
  readonly config: ConsensusConfig;
  readonly registry: MetricsRegistry;
  /** `null` on a node that is not the leader. */
  readonly view: ClusterView | null;
  /** `null` unless the node belongs to a host of `zlayer-groups`. @internal */
  readonly groups: GroupMetrics | null;
}

/** A label value, such as a peer id, and the metric's value for it. The label is `null` if the metric has none. */
export type Reading = readonly [of: string | null, value: number];

interface CommonSpec {
  /** The name without the prefix `zlayer.consensus.`. */
  readonly name: string;
  /** The unit in OpenTelemetry's notation. A word in braces only names what is counted. */
  readonly unit: 's' | 'By' | '1' | '' | `{${string}}`;
  readonly description: string;
  /** The name of the metric's own label, if it has one. */
  readonly attribute?: string;
}

/** A metric that is read at each scrape. */
export interface GaugeSpec extends CommonSpec {
  readonly type: 'gauge';
  readonly read: (sample: NodeSample) => readonly Reading[];
}

/** A metric that the node accumulates. `measured` is the name that the observer receives; `*` is the label value. */
export interface MeasuredSpec extends CommonSpec {
  readonly type: 'counter' | 'histogram';
  readonly measured: string;
}

export type MetricSpec = GaugeSpec | MeasuredSpec;

const ROLES = ['leader', 'follower', 'candidate', 'pre-candidate', 'learner', 'shutdown'] as const;

const one = (value: number | null): readonly Reading[] => (value === null ? [] : [[null, value]]);

function ofPeers({ metrics }: NodeSample, read: (peer: PeerReplication) => number): readonly Reading[] {
  return [...(metrics.replication ?? [])].map(([peer, replication]) => [String(peer), read(replication)]);
}

type PeerReplication = NonNullable<RaftMetrics['replication']> extends ReadonlyMap<number, infer Peer> ? Peer : never;

const GAUGES: readonly GaugeSpec[] = [
  {
    name: 'role',
    type: 'gauge',
    unit: '',
    description: '1 for the role that the node has, 0 for the others.',
    attribute: 'role',
    read: ({ metrics }) => ROLES.map((role) => [role, Number(metrics.state === role)]),
  },
  {
    name: 'term',
    type: 'gauge',
    unit: '{term}',
    description: 'The current term; each election starts a new one.',
    read: ({ metrics }) => one(metrics.currentTerm),
  },
  {
    name: 'ready',
    type: 'gauge',
    unit: '',
    description: '1 if the node is ready for traffic, otherwise 0.',
    read: ({ health }) => one(Number(health.ready)),
  },
  {
    name: 'health.reason',
    type: 'gauge',
    unit: '',
    description: '1 if health() reports this reason, otherwise 0.',
    attribute: 'code',
    read: ({ health }) => HEALTH_CODES.map((code) => [code, Number(health.reasons.some((each) => each.code === code))]),
  },
  {
    name: 'certificate.remaining_days',
    type: 'gauge',
    unit: '{day}',
    description: "The days until the node's TLS certificate or its authority expires.",
    read: ({ registry }) => one(registry.certificateDays),
  },
  {
    name: 'write_lease.held',
    type: 'gauge',
    unit: 's',
    description: 'How long a transaction of this node has held the write lease. Replicated SQLite only.',
    read: ({ registry: { writeLeaseHeldMs } }) => one(writeLeaseHeldMs && writeLeaseHeldMs() / 1000),
  },
  {
    name: 'backup.lag',
    type: 'gauge',
    unit: 's',
    description:
      'On the leader, how long ago the continuous backup last had every transaction. Replicated SQLite only.',
    read: ({ registry }) => {
      const lagMs = registry.backupLagMs?.() ?? null;
      return one(lagMs && lagMs / 1000);
    },
  },
  {
    name: 'log.index',
    type: 'gauge',
    unit: '{entry}',
    description: 'The last, durable, committed, applied, snapshot and purged log index.',
    attribute: 'position',
    read: ({ metrics }) => [
      ['last', metrics.lastLogIndex],
      ['durable', metrics.durableIndex],
      ['committed', metrics.committed.index],
      ['applied', metrics.lastApplied.index],
      ['snapshot', metrics.snapshot.index],
      ['purged', metrics.purged.index],
    ],
  },
  {
    name: 'clock.skew',
    type: 'gauge',
    unit: 's',
    description: 'How far the time in the log is ahead of the wall clock of this node; negative if it is behind.',
    read: ({ metrics }) => one(metrics.clockSkewMs / 1000),
  },
  {
    name: 'voters.spare',
    type: 'gauge',
    unit: '{voter}',
    description: 'The number of further voter failures that the cluster tolerates. Leader only.',
    read: ({ view }) => one(view && faultTolerance(view)),
  },
  {
    name: 'quorum.contact.age',
    type: 'gauge',
    unit: 's',
    description: 'The time since a quorum last responded. Leader only.',
    read: ({ metrics: { millisSinceQuorumAck } }) =>
      one(millisSinceQuorumAck === null ? null : millisSinceQuorumAck / 1000),
  },
  {
    name: 'peer.lag',
    type: 'gauge',
    unit: '{entry}',
    description: 'The number of log entries that the peer lacks. Leader only.',
    attribute: 'peer',
    read: (sample) => ofPeers(sample, ({ matchIndex }) => Math.max(0, sample.metrics.lastLogIndex - matchIndex)),
  },
  {
    name: 'peer.contact.age',
    type: 'gauge',
    unit: 's',
    description: 'The time since the peer last responded. Leader only.',
    attribute: 'peer',
    read: (sample) => ofPeers(sample, ({ contactAgeMs }) => contactAgeMs / 1000),
  },
  {
    name: 'queue.utilization',
    type: 'gauge',
    unit: '1',
    description: 'The size of a queue as a fraction of its limit; at 1, calls fail with BUSY.',
    attribute: 'queue',
    read: ({ metrics, config, groups }) => [
      ['requests', metrics.uncommittedBytes / config.maxUncommittedBytes],
      ['reads', metrics.pendingReads / config.maxPendingReads],
      ...(groups === null
        ? []
        : ([
            ['group-requests', groups.uncommittedShare],
            ['awake-groups', groups.awakeShare],
          ] as const)),
    ],
  },
  {
    name: 'disk.free',
    type: 'gauge',
    unit: 'By',
    description: 'The free space on the fullest disk of the node.',
    read: ({ metrics }) => one(metrics.freeDiskBytes),
  },
  {
    name: 'disk.used',
    type: 'gauge',
    unit: 'By',
    description: 'The size of the log and the snapshots on disk.',
    read: ({ metrics }) => one(metrics.usedDiskBytes),
  },
  {
    name: 'timers.pending',
    type: 'gauge',
    unit: '{timer}',
    description: 'The pending timers of the application.',
    read: ({ metrics }) => one(metrics.app?.pendingTimers ?? null),
  },
  {
    name: 'effects.pending',
    type: 'gauge',
    unit: '{effect}',
    description: 'The effects that are waiting or running, and have not failed.',
    attribute: 'effect',
    read: ({ metrics }) => metrics.app?.effects.map(({ name, pending }) => [name, pending]) ?? [],
  },
  {
    name: 'effects.failing',
    type: 'gauge',
    unit: '{effect}',
    description: 'The effects that have failed and will be retried.',
    attribute: 'effect',
    read: ({ metrics }) => metrics.app?.effects.map(({ name, failing }) => [name, failing]) ?? [],
  },
  {
    name: 'effects.dead',
    type: 'gauge',
    unit: '{effect}',
    description: 'The effects that have used up their attempts.',
    attribute: 'effect',
    read: ({ metrics }) => metrics.app?.effects.map(({ name, dead }) => [name, dead]) ?? [],
  },
];

function hostGauge(name: string, unit: GaugeSpec['unit'], field: keyof GroupMetrics, description: string): GaugeSpec {
  const read: GaugeSpec['read'] = ({ groups }) => one(groups?.[field] ?? null);
  return { name, type: 'gauge', unit, description: `${description} Hosts only.`, read };
}

const HOST_GAUGES: readonly GaugeSpec[] = [
  hostGauge('groups', '{group}', 'groupCount', 'The number of groups in the cluster.'),
  hostGauge(
    'groups.under_replicated',
    '{group}',
    'underReplicatedCount',
    'The groups in the cluster that lack a working, up-to-date replica, counted after the previous scrape.',
  ),
  hostGauge('groups.moving', '{group}', 'moveCount', 'The groups in the cluster of which a replica is being moved.'),
  hostGauge('replicas', '{replica}', 'replicaCount', 'The replicas that are assigned to this host.'),
  hostGauge('replicas.awake', '{replica}', 'awakeCount', 'The replicas on this host that are awake.'),
  hostGauge('replicas.leading', '{replica}', 'leaderCount', 'The replicas on this host that lead their group.'),
  hostGauge(
    'replicas.failed',
    '{replica}',
    'failedCount',
    'The replicas on this host that have stopped with an error, or could not start.',
  ),
  hostGauge(
    'replicas.size',
    'By',
    'bytes',
    'The size of the replicas on this host, measured after the previous scrape.',
  ),
];

const COUNTERS: readonly MeasuredSpec[] = [
  {
    name: 'leader.changes',
    type: 'counter',
    unit: '{change}',
    description: 'The number of leader changes that the node has seen.',
    measured: 'leader.changed',
  },
  {
    name: 'peer.sent',
    type: 'counter',
    unit: 'By',
    description: 'The size of the frames sent to the peer.',
    attribute: 'peer',
    measured: 'sent.*.bytes',
  },
  {
    name: 'peer.received',
    type: 'counter',
    unit: 'By',
    description: 'The size of the frames received from the peer.',
    attribute: 'peer',
    measured: 'received.*.bytes',
  },
  {
    name: 'requests.failed',
    type: 'counter',
    unit: '{request}',
    description: 'Failed requests, by error code.',
    attribute: 'code',
    measured: 'request.failed.*',
  },
  {
    name: 'reads.failed',
    type: 'counter',
    unit: '{read}',
    description: 'Failed reads, by error code.',
    attribute: 'code',
    measured: 'read.failed.*',
  },
  {
    name: 'events',
    type: 'counter',
    unit: '{event}',
    description: 'Events, by type.',
    attribute: 'type',
    measured: 'event.*',
  },
  {
    name: 'claims.rejected',
    type: 'counter',
    unit: '{claim}',
    description: 'Rejected leadership claims by a non-voter in a term that has a leader.',
    measured: 'claim.rejected',
  },
  {
    name: 'appends.contradicted',
    type: 'counter',
    unit: '{append}',
    description: 'Appends that contradicted an entry committed on this node.',
    measured: 'append.contradicted',
  },
  {
    name: 'http.rejected',
    type: 'counter',
    unit: '{request}',
    description: 'Requests that the HTTP service rejected, by reason.',
    attribute: 'reason',
    measured: 'http.rejected.*',
  },
  {
    name: 'http.streams',
    type: 'counter',
    unit: '{stream}',
    description: 'Connections of peers, opened and closed.',
    attribute: 'change',
    measured: 'http.stream.*',
  },
  {
    name: 'replica.wakes',
    type: 'counter',
    unit: '{wake}',
    description: 'How often a replica on this host was started. Hosts only.',
    measured: 'replica.woken',
  },
  {
    name: 'scrub.successes',
    type: 'counter',
    unit: '{replica}',
    description: 'The replicas on this host in which the scrub found no problem. Hosts only.',
    measured: 'scrub.passed',
  },
  {
    name: 'scrub.failures',
    type: 'counter',
    unit: '{replica}',
    description: 'The replicas on this host that the scrub found corrupt, or failed to read. Hosts only.',
    measured: 'scrub.failed',
  },
];

const HISTOGRAMS: readonly MeasuredSpec[] = [
  {
    name: 'request.duration',
    type: 'histogram',
    unit: 's',
    description: 'The time from accepting a request until it is applied on this node.',
    measured: 'propose.ms',
  },
  {
    name: 'persist.duration',
    type: 'histogram',
    unit: 's',
    description: 'The time to make one batch of log writes durable.',
    measured: 'persist.ms',
  },
  {
    name: 'apply.duration',
    type: 'histogram',
    unit: 's',
    description: 'The time to apply one batch of entries.',
    measured: 'apply.ms',
  },
  {
    name: 'event_loop.delay',
    type: 'histogram',
    unit: 's',
    description: 'The event loop delay, sampled once per heartbeat interval.',
    measured: 'event-loop.late.ms',
  },
  {
    name: 'peer.round_trip',
    type: 'histogram',
    unit: 's',
    description: 'The round-trip time of heartbeats to the peer. Leader only.',
    attribute: 'peer',
    measured: 'round-trip.*.ms',
  },
];

export const METRICS: readonly MetricSpec[] = Object.freeze([...GAUGES, ...HOST_GAUGES, ...COUNTERS, ...HISTOGRAMS]);

export const METRIC_PREFIX = 'zlayer.consensus.';
