/** The definition of a metric: its OpenTelemetry name, and the source of its values. */

/** The value of a metric's own label, such as a peer ID, or one for each of its labels. `null` omits a label. */
export type LabelValues = string | null | readonly (string | null)[];

/** One series of a metric, and its value. */
export type Reading = readonly [of: LabelValues, value: number];

interface CommonSpec {
  /** The name without the prefix `zlayer.consensus.`. The name for Prometheus is derived from it. */
  readonly name: string;
  /** The unit in OpenTelemetry's notation. A word in braces only names what is counted. */
  readonly unit: 's' | 'By' | '1' | '' | `{${string}}`;
  readonly description: string;
  /** The names of the metric's own labels, if it has any. */
  readonly attribute?: string | readonly string[];
}

/** A metric that is read at each scrape. */
export interface GaugeSpec<Sample = unknown> extends CommonSpec {
  readonly type: 'gauge';
  readonly read: (sample: Sample) => readonly Reading[];
  /** Returns the value that OpenTelemetry gets for a series that has ended. It must raise no alert. Default: 0. */
  readonly neutral?: (sample: Sample, lastValue: number) => number;
}

/** A counter that is read at each scrape. */
export interface TallySpec<Sample = unknown> extends CommonSpec {
  readonly type: 'counter';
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
export type MetricSpec<Sample = unknown> = GaugeSpec<Sample> | TallySpec<Sample> | MeasuredSpec;

/** Returns the readings of a gauge without a label: none if the value is unknown. */
export function one(value: number | null): readonly Reading[] {
  return value === null ? [] : [[null, value]];
}
