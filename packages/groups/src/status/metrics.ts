/** The metrics that a host adds to the metrics of its node. docs/reference/metrics.md lists them. */

import { type MetricSpec, one } from 'zlayer-consensus/extension';

/** The values of a host's gauges. `GAUGES` below has their descriptions. */
export interface GroupMetrics {
  readonly groupCount: number;
  /** The number of groups with too few working, up-to-date replicas; `null` until they have been counted. */
  readonly underReplicatedCount: number | null;
  readonly moveCount: number;
  readonly restorePause: 0 | 1;
  readonly replicaCount: number;
  readonly awakeCount: number;
  readonly leaderCount: number;
  readonly failedCount: number;
  /** The size of the replicas on this host; `null` until it has been measured. */
  readonly bytes: number | null;
  /** The fraction of `maxAwakeGroups` that is in use. */
  readonly awakeShare: number;
  /** The fraction of `maxUncommittedBytes` that the replicas use together. */
  readonly uncommittedShare: number;
}

type Unit = MetricSpec['unit'];

const GAUGES: readonly (readonly [name: string, unit: Unit, field: keyof GroupMetrics, description: string])[] = [
  ['groups', '{group}', 'groupCount', 'The number of groups in the cluster.'],
  [
    'groups.under_replicated',
    '{group}',
    'underReplicatedCount',
    'The groups in the cluster that lack a working, up-to-date replica, counted after the previous scrape.',
  ],
  ['groups.moving', '{group}', 'moveCount', 'The groups in the cluster of which a replica is being moved.'],
  ['groups.restore_paused', '', 'restorePause', '1 while a restore pauses the timers and effects of all groups.'],
  ['replicas', '{replica}', 'replicaCount', 'The replicas that are assigned to this host.'],
  ['replicas.awake', '{replica}', 'awakeCount', 'The replicas on this host that are awake.'],
  ['replicas.leading', '{replica}', 'leaderCount', 'The replicas on this host that lead their group.'],
  [
    'replicas.failed',
    '{replica}',
    'failedCount',
    'The replicas on this host that have stopped with an error, or could not start.',
  ],
  ['replicas.size', 'By', 'bytes', 'The size of the replicas on this host, measured after the previous scrape.'],
];

const COUNTERS: readonly (readonly [name: string, unit: Unit, observedAs: string, description: string])[] = [
  ['replica.wakes', '{wake}', 'replica.woken', 'How often a replica on this host was started.'],
  ['scrub.successes', '{replica}', 'scrub.passed', 'The replicas on this host in which the scrub found no problem.'],
  [
    'scrub.failures',
    '{replica}',
    'scrub.failed',
    'The replicas on this host that the scrub found corrupt, or failed to read.',
  ],
];

export function hostMetrics(read: () => GroupMetrics): readonly MetricSpec[] {
  const gauges = GAUGES.map(([name, unit, field, text]): MetricSpec => {
    return { name, type: 'gauge', unit, description: `${text} Hosts only.`, read: () => one(read()[field]) };
  });
  const counters = COUNTERS.map(([name, unit, measured, text]): MetricSpec => {
    return { name, type: 'counter', unit, description: `${text} Hosts only.`, measured };
  });
  const queues: MetricSpec = {
    name: 'queue.utilization',
    type: 'gauge',
    unit: '1',
    description: 'The limits that the replicas share, added to the gauge of the node.',
    attribute: 'queue',
    read: () => [
      ['group-requests', read().uncommittedShare],
      ['awake-groups', read().awakeShare],
    ],
  };
  return [...gauges, queues, ...counters];
}

/**
 * Returns the gauge `effects.dead` for a host. A standalone node has a gauge of the same name, so one alert covers
 * both.
 */
export function deadLetterMetric(read: () => ReadonlyMap<string, number>): MetricSpec {
  const description = 'The dead letters: effects that are no longer retried, and failed commands.';
  return {
    name: 'effects.dead',
    type: 'gauge',
    unit: '{effect}',
    description,
    attribute: 'effect',
    read: () => [...read()],
  };
}
