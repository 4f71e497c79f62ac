/** The definition of a metric: its OpenTelemetry name, and the source of its values. */

/** A label value, such as a peer ID, and the metric's value for it. The label is `null` if the metric has none. */
export type Reading = readonly [of: string | null, value: number];

interface CommonSpec {
  /** The name without the prefix `zlayer.consensus.`. The name for Prometheus is derived from it. */
  readonly name: string;
  /** The unit in OpenTelemetry's notation. A word in braces only names what is counted. */
  readonly unit: 's' | 'By' | '1' | '' | `{${string}}`;
  readonly description: string;
  /** The name of the metric's own label, if it has one. */
  readonly attribute?: string;
}

/** A metric that is read at each scrape. */
export interface GaugeSpec<Sample = unknown> extends CommonSpec {
  readonly type: 'gauge';
  readonly read: (sample: Sample) => readonly Reading[];
}

/**
 * A metric that the node accumulates. `measured` is the name that the observer receives; a `*` in it stands for the
 * label value.
 */
export interface MeasuredSpec extends CommonSpec {
  readonly type: 'counter' | 'histogram';
  readonly measured: string;
}

/**
 * A metric. Its name must be unique on a node, except that gauges of extensions may share a name (see
 * `Extension.metrics`).
 */
export type MetricSpec<Sample = unknown> = GaugeSpec<Sample> | MeasuredSpec;

/** Returns the readings of a gauge without a label: none if the value is unknown. */
export function one(value: number | null): readonly Reading[] {
  return value === null ? [] : [[null, value]];
}
