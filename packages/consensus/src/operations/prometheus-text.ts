/** The metrics of a node in the text format of Prometheus, version 0.0.4. */
import { BUCKET_ENDS_MS, type Histogram } from '../base/telemetry/histogram.ts';
import type { Raft } from '../node/raft/raft.ts';
import { type Attributes, attributesOf, histogramsOf, metricsOf, readingsOf, sampleNode } from './measured.ts';
import { METRIC_PREFIX, type NodeMetric, type NodeSample } from './metric-table.ts';

export const PROMETHEUS_TYPE = 'text/plain; version=0.0.4; charset=utf-8';

/** The suffix that OpenTelemetry's naming rules append for a unit. Units in braces have none. */
const UNIT_SUFFIXES: Readonly<Record<string, string>> = { s: '_seconds', By: '_bytes' };

/** The name that an OpenTelemetry collector gives the metric for Prometheus. */
export function prometheusName({ name, type, unit }: NodeMetric): string {
  const ratio = unit === '1' && type === 'gauge' ? '_ratio' : '';
  const total = type === 'counter' ? '_total' : '';
  return `${(METRIC_PREFIX + name).replaceAll('.', '_')}${UNIT_SUFFIXES[unit] ?? ratio}${total}`;
}

/** One line of a scrape. `suffix` follows the metric's name, and is empty except in a histogram. */
interface Series {
  readonly suffix: string;
  readonly labels: Attributes;
  readonly value: number;
}

export function prometheusText(raft: Raft<unknown, unknown>): string {
  const sample = sampleNode(raft);
  const lines = metricsOf(raft).flatMap((spec) => {
    const name = prometheusName(spec);
    const description = [`# HELP ${name} ${spec.description}`, `# TYPE ${name} ${spec.type}`];
    return [...description, ...seriesOf(spec, sample).map((series) => seriesLine(name, series))];
  });
  return `${lines.join('\n')}\n`;
}

export function seriesOf(spec: NodeMetric, sample: NodeSample): Series[] {
  return spec.type === 'histogram'
    ? histogramsOf(spec, sample).flatMap(([of, histogram]) =>
        histogramSeries(attributesOf(sample, spec, of), histogram),
      )
    : readingsOf(spec, sample).map(([of, value]) => ({ suffix: '', labels: attributesOf(sample, spec, of), value }));
}

/** Returns the cumulative buckets of a histogram, its sum and its count. Durations are in seconds. */
export function histogramSeries(labels: Attributes, { counts, sumMs }: Histogram): Series[] {
  let count = 0;
  const buckets: Series[] = [];
  for (const [bucket, inBucket] of counts.entries()) {
    count += inBucket;
    const endMs = BUCKET_ENDS_MS[bucket];
    const le = endMs === undefined ? '+Inf' : String(endMs / 1000);
    buckets.push({ suffix: '_bucket', labels: { ...labels, le }, value: count });
  }
  return [...buckets, { suffix: '_sum', labels, value: sumMs / 1000 }, { suffix: '_count', labels, value: count }];
}

function seriesLine(name: string, { suffix, labels, value }: Series): string {
  return `${name}${suffix}${labelText(labels)} ${value}`;
}

/** Formats the labels of a series for Prometheus, including the braces. */
export function labelText(labels: Attributes): string {
  const escaped = (value: string): string =>
    value.replaceAll('\\', '\\\\').replaceAll('"', '\\"').replaceAll('\n', '\\n');
  const pairs = Object.entries(labels).map(([label, value]) => `${label}="${escaped(value)}"`);
  return `{${pairs.join(',')}}`;
}
