/**
 * Every metric of a node, once: what it is called by OpenTelemetry, and where its value comes from. The names for
 * Prometheus follow by rule. docs/reference/metrics.md has the same table, with what to watch for.
 */

import { faultTolerance } from '../cluster/cluster-view.ts';
import type { ConsensusConfig } from '../config.ts';
import { HEALTH_CODES, type NodeHealth } from './health-reason.ts';
import type { RaftMetrics } from './metrics.ts';
import type { Meter } from './metrics-registry.ts';

/** A node at one moment. */
export interface NodePicture {
  readonly metrics: RaftMetrics;
  readonly health: NodeHealth;
  readonly config: ConsensusConfig;
  readonly meter: Meter;
}

/** A value, and for which peer, reason or queue it is; `null` where there is one value only. */
export type Reading = readonly [of: string | null, value: number];

interface CommonSpec {
  /** Behind `zlayer.consensus.`. */
  readonly name: string;
  /** As OpenTelemetry writes units; what stands in braces only says what is counted. */
  readonly unit: 's' | 'By' | '1' | '' | `{${string}}`;
  readonly about: string;
  /** What tells the values of one metric apart. */
  readonly attribute?: string;
}

/** Looked up when somebody asks. */
export interface GaugeSpec extends CommonSpec {
  readonly type: 'gauge';
  readonly read: (picture: NodePicture) => readonly Reading[];
}

/** Kept by the node while it runs, under the name that its observer hears; `*` stands for the attribute. */
export interface MeasuredSpec extends CommonSpec {
  readonly type: 'counter' | 'histogram';
  readonly measured: string;
}

export type MetricSpec = GaugeSpec | MeasuredSpec;

const ROLES = ['leader', 'follower', 'candidate', 'pre-candidate', 'learner', 'shutdown'] as const;

const one = (value: number | null): readonly Reading[] => (value === null ? [] : [[null, value]]);

function ofPeers({ metrics }: NodePicture, read: (peer: PeerReplication) => number): readonly Reading[] {
  return [...(metrics.replication ?? [])].map(([peer, replication]) => [String(peer), read(replication)]);
}

type PeerReplication = NonNullable<RaftMetrics['replication']> extends ReadonlyMap<number, infer Peer> ? Peer : never;

const GAUGES: readonly GaugeSpec[] = [
  {
    name: 'role',
    type: 'gauge',
    unit: '',
    about: 'Which role the node has: 1 for that, 0 for the others.',
    attribute: 'role',
    read: ({ metrics }) => ROLES.map((role) => [role, Number(metrics.state === role)]),
  },
  {
    name: 'term',
    type: 'gauge',
    unit: '{term}',
    about: 'The term that the node is in; each election begins a new one.',
    read: ({ metrics }) => one(metrics.currentTerm),
  },
  {
    name: 'ready',
    type: 'gauge',
    unit: '',
    about: 'Whether the node should get traffic: 1 or 0.',
    read: ({ health }) => one(Number(health.ready)),
  },
  {
    name: 'health.reason',
    type: 'gauge',
    unit: '',
    about: 'Whether health() has this reason: 1 or 0.',
    attribute: 'code',
    read: ({ health }) => HEALTH_CODES.map((code) => [code, Number(health.reasons.some((each) => each.code === code))]),
  },
  {
    name: 'log.index',
    type: 'gauge',
    unit: '{entry}',
    about: 'How far the node is: the index of the last entry in the log, on its disk, committed, and so on.',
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
    about: 'How far the time in the log is ahead of the wall clock of this node; negative if it is behind.',
    read: ({ metrics }) => one(metrics.clockSkewMs / 1000),
  },
  {
    name: 'voters.spare',
    type: 'gauge',
    unit: '{voter}',
    about: 'How many more voters may fail before writes stop. Told by the leader.',
    read: ({ metrics, config }) => one(faultTolerance(metrics, config)),
  },
  {
    name: 'quorum.contact.age',
    type: 'gauge',
    unit: 's',
    about: 'How long ago the leader last heard a quorum. Told by the leader.',
    read: ({ metrics: { millisSinceQuorumAck } }) =>
      one(millisSinceQuorumAck === null ? null : millisSinceQuorumAck / 1000),
  },
  {
    name: 'peer.lag',
    type: 'gauge',
    unit: '{entry}',
    about: 'How many entries of the log the peer lacks. Told by the leader.',
    attribute: 'peer',
    read: (picture) => ofPeers(picture, ({ matchIndex }) => Math.max(0, picture.metrics.lastLogIndex - matchIndex)),
  },
  {
    name: 'peer.contact.age',
    type: 'gauge',
    unit: 's',
    about: 'How long ago the peer was last heard. Told by the leader.',
    attribute: 'peer',
    read: (picture) => ofPeers(picture, ({ contactAgeMs }) => contactAgeMs / 1000),
  },
  {
    name: 'queue.utilization',
    type: 'gauge',
    unit: '1',
    about: 'How full a queue is, as a part of its limit; at 1 calls fail with BUSY.',
    attribute: 'queue',
    read: ({ metrics, config }) => [
      ['requests', metrics.uncommittedBytes / config.maxUncommittedBytes],
      ['reads', metrics.pendingReads / config.maxPendingReads],
    ],
  },
  {
    name: 'disk.free',
    type: 'gauge',
    unit: 'By',
    about: 'What is free on the fuller of the disks of the node.',
    read: ({ metrics }) => one(metrics.freeDiskBytes),
  },
  {
    name: 'disk.used',
    type: 'gauge',
    unit: 'By',
    about: 'What the log and the snapshots of the node take on its disk.',
    read: ({ metrics }) => one(metrics.usedDiskBytes),
  },
];

const COUNTERS: readonly MeasuredSpec[] = [
  {
    name: 'leader.changes',
    type: 'counter',
    unit: '{change}',
    about: 'How often the node learned of another leader.',
    measured: 'leader.changed',
  },
  {
    name: 'requests.failed',
    type: 'counter',
    unit: '{request}',
    about: 'Requests that were not answered with a response, by the code of the error.',
    attribute: 'code',
    measured: 'request.failed.*',
  },
  {
    name: 'reads.failed',
    type: 'counter',
    unit: '{read}',
    about: 'Reads that were not confirmed, by the code of the error.',
    attribute: 'code',
    measured: 'read.failed.*',
  },
  {
    name: 'events',
    type: 'counter',
    unit: '{event}',
    about: 'What happened in the node, by the type of the event.',
    attribute: 'type',
    measured: 'event.*',
  },
  {
    name: 'claims.refused',
    type: 'counter',
    unit: '{claim}',
    about: 'How often somebody who is no voter claimed to lead a term that has a leader.',
    measured: 'claim.refused',
  },
  {
    name: 'appends.contradicted',
    type: 'counter',
    unit: '{append}',
    about: 'How often a leader had another entry than the one that is committed here.',
    measured: 'append.contradicted',
  },
  {
    name: 'http.refused',
    type: 'counter',
    unit: '{request}',
    about: 'What the HTTP service did not take, by the reason.',
    attribute: 'reason',
    measured: 'http.refused.*',
  },
  {
    name: 'http.streams',
    type: 'counter',
    unit: '{stream}',
    about: 'Connections of peers, opened and closed.',
    attribute: 'change',
    measured: 'http.stream.*',
  },
];

const HISTOGRAMS: readonly MeasuredSpec[] = [
  {
    name: 'request.duration',
    type: 'histogram',
    unit: 's',
    about: 'From the moment in which a node takes a request until it is applied there.',
    measured: 'propose.ms',
  },
  {
    name: 'persist.duration',
    type: 'histogram',
    unit: 's',
    about: 'How long the disk takes for a group of writes.',
    measured: 'persist.ms',
  },
  {
    name: 'apply.duration',
    type: 'histogram',
    unit: 's',
    about: 'How long the state machine takes for the entries that it gets together.',
    measured: 'apply.ms',
  },
  {
    name: 'event_loop.delay',
    type: 'histogram',
    unit: 's',
    about: 'How late a timer ran that is due once in a heartbeat interval.',
    measured: 'event-loop.late.ms',
  },
  {
    name: 'peer.round_trip',
    type: 'histogram',
    unit: 's',
    about: 'From a heartbeat to the answer of the peer. Told by the leader.',
    attribute: 'peer',
    measured: 'round-trip.*.ms',
  },
];

export const METRICS: readonly MetricSpec[] = Object.freeze([...GAUGES, ...COUNTERS, ...HISTOGRAMS]);

export const METRIC_PREFIX = 'zlayer.consensus.';
