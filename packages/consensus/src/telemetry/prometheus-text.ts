/** The metrics of a node in the text format of Prometheus, version 0.0.4. */
import { BUCKET_ENDS_MS, type Histogram } from '../base/histogram.ts';
import { type Attributes, attributesOf, histogramsOf, readingsOf } from './measured.ts';
import { METRIC_PREFIX, METRICS, type MetricSpec, type NodeSample } from './metric-table.ts';

export const PROMETHEUS_TYPE = 'text/plain; version=0.0.4; charset=utf-8';

/** The suffix that OpenTelemetry's naming rules append for a unit. Units in braces have none. */
const UNIT_SUFFIXES: Readonly<Record<string, string>> = { s: '_seconds', By: '_bytes' };

/** The name that an OpenTelemetry collector gives the metric for Prometheus. */
export function prometheusName({ name, type, unit }: MetricSpec): string {
  const ratio = unit === '1' && type === 'gauge' ? '_ratio' : '';
  const total = type === 'counter' ? '_total' : '';
  return `${(METRIC_PREFIX + name).replaceAll('.', '_')}${UNIT_SUFFIXES[unit] ?? ratio}${total}`;
}

export function prometheusText(sample: NodeSample): string {
  const lines = METRICS.flatMap((spec) => {
    const name = prometheusName(spec);
    const description = [`# HELP ${name} ${spec.description}`, `# TYPE ${name} ${spec.type}`];
    const values =
      spec.type === 'histogram'
        ? histogramsOf(spec, sample).flatMap(([of, histogram]) =>
            histogramLines(name, attributesOf(sample, spec, of), histogram),
          )
        : readingsOf(spec, sample).map(([of, value]) => `${name}${labelText(attributesOf(sample, spec, of))} ${value}`);
    return [...description, ...values];
  });
  return `${lines.join('\n')}\n`;
}

export function histogramLines(name: string, labels: Attributes, { counts, sumMs }: Histogram): string[] {
  let count = 0;
  const buckets = counts.map((inBucket, bucket) => {
    count += inBucket;
    const endMs = BUCKET_ENDS_MS[bucket];
    const le = endMs === undefined ? '+Inf' : String(endMs / 1000);
    return `${name}_bucket${labelText({ ...labels, le })} ${count}`;
  });
  return [...buckets, `${name}_sum${labelText(labels)} ${sumMs / 1000}`, `${name}_count${labelText(labels)} ${count}`];
}

export function labelText(labels: Attributes): string {
  const escaped = (value: string): string =>
    value.replaceAll('\\', '\\\\').replaceAll('"', '\\"').replaceAll('\n', '\\n');
  return `{${Object.entries(labels).map(([label, value]) => `${label}="${escaped(value)}"`)}}`;
}
