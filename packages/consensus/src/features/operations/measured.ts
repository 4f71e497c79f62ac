/** Reads the current values of a node's metrics. */
import type { Histogram } from '../../base/telemetry/histogram.ts';
import type { Raft } from '../../node/raft.ts';
import type { MeasuredSpec, MetricSpec, NodeSample, Reading } from './metric-table.ts';

export type Attributes = Readonly<Record<string, string>>;

/** Samples the node without I/O. Also works on a stopped node. */
export function sampleNode<Request, Response>(raft: Raft<Request, Response>): NodeSample {
  return {
    metrics: raft.metrics(),
    health: raft.health(),
    config: raft.config(),
    registry: raft.runtime.registry,
    view: raft.runtime.coordinator.view(),
    groups: raft.runtime.hooks.groups?.metrics() ?? null,
  };
}

/** Returns the labels of one value. Cluster and node distinguish several nodes in one process. */
export function attributesOf(
  { metrics, config }: NodeSample,
  { attribute }: MetricSpec,
  of: string | null,
): Attributes {
  const common = { cluster: config.clusterName, node: String(metrics.id) };
  return of === null || attribute === undefined ? common : { ...common, [attribute]: of };
}

/** Returns the values of a gauge or counter. */
export function readingsOf(spec: MetricSpec, sample: NodeSample): readonly Reading[] {
  return spec.type === 'gauge' ? spec.read(sample) : measuredOf(spec, sample.registry.counts);
}

export function histogramsOf(
  spec: MeasuredSpec,
  { registry }: NodeSample,
): readonly (readonly [string | null, Histogram])[] {
  return measuredOf(spec, registry.durations);
}

/**
 * Matches a measurement's name against the pattern `measured`. Returns the part that matches `*`, `null` if the pattern
 * has no `*`, and `undefined` if the name does not match.
 */
export function attributeIn({ measured }: MeasuredSpec, name: string): string | null | undefined {
  const [start = '', end] = measured.split('*');
  if (end === undefined) {
    return name === measured ? null : undefined;
  }
  const isOne = name.startsWith(start) && name.endsWith(end) && name.length > start.length + end.length;
  return isOne ? name.slice(start.length, name.length - end.length) : undefined;
}

function measuredOf<T>(spec: MeasuredSpec, values: ReadonlyMap<string, T>): readonly (readonly [string | null, T])[] {
  return [...values].flatMap(([name, value]) => {
    const of = attributeIn(spec, name);
    return of === undefined ? [] : [[of, value] as const];
  });
}

/** Returns the counters and histograms that a node has accumulated, by the names that its observer receives. */
export function measurementsOf(node: {
  readonly raft: Raft<unknown, unknown>;
}): Pick<NodeSample['registry'], 'counts' | 'durations'> {
  return node.raft.runtime.registry;
}
