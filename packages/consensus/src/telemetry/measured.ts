/** What a node shows for its metrics, under one name each. */
import type { Histogram } from '../base/histogram.ts';
import type { Raft } from '../node/raft.ts';
import type { MeasuredSpec, MetricSpec, NodePicture, Reading } from './metric-table.ts';

export type Attributes = Readonly<Record<string, string>>;

/** Works at once and in any condition of the node, also when it has stopped. */
export function pictureOf<Request, Response>(raft: Raft<Request, Response>): NodePicture {
  return {
    metrics: raft.metrics(),
    health: raft.health(),
    config: raft.config(),
    meter: raft.runtime.context.observer,
  };
}

/** What tells the values of one metric apart, also from those of other nodes in one process. */
export function attributesOf(
  { metrics, config }: NodePicture,
  { attribute }: MetricSpec,
  of: string | null,
): Attributes {
  const common = { cluster: config.clusterName, node: String(metrics.id) };
  return of === null || attribute === undefined ? common : { ...common, [attribute]: of };
}

/** The values of everything but histograms. */
export function readingsOf(spec: MetricSpec, picture: NodePicture): readonly Reading[] {
  return spec.type === 'gauge' ? spec.read(picture) : measuredOf(spec, picture.meter.counts);
}

export function histogramsOf(
  spec: MeasuredSpec,
  { meter }: NodePicture,
): readonly (readonly [string | null, Histogram])[] {
  return measuredOf(spec, meter.durations);
}

/** What stands for the `*` in `measured` if `name` is of this metric, `null` if there is none; `undefined` for another name. */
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
