/** Reports metrics to OpenTelemetry. The application passes in the API, so the library does not depend on it. */

import { BUCKET_ENDS_MS } from '../../base/telemetry/histogram.ts';
import { type ClusterNode, localNode } from '../../node/cluster-node.ts';
import { type Attributes, attributeIn, attributesOf, metricsOf, readingsOf, sampleNode } from './measured.ts';
import { METRIC_PREFIX, type NodeMetric, type NodeSample } from './metric-table.ts';

interface InstrumentOptions {
  readonly description: string;
  readonly unit: string;
  readonly advice?: { explicitBucketBoundaries: number[] };
}

interface Recorder {
  record(value: number, attributes: Attributes): void;
}

interface Observed<Instrument> {
  observe(instrument: Instrument, value: number, attributes: Attributes): void;
}

/** The methods of `@opentelemetry/api`'s `Meter` that `reportMetrics` uses. */
export interface OpenTelemetryMeter<Instrument> {
  createObservableGauge(name: string, options: InstrumentOptions): Instrument;
  createObservableCounter(name: string, options: InstrumentOptions): Instrument;
  createHistogram(name: string, options: InstrumentOptions): Recorder;
  addBatchObservableCallback(callback: (result: Observed<Instrument>) => void, instruments: Instrument[]): void;
  removeBatchObservableCallback(callback: (result: Observed<Instrument>) => void, instruments: Instrument[]): void;
}

/**
 * Reports a node's metrics to OpenTelemetry. Returns a function that stops the reporting.
 *
 * ```js
 * import { metrics } from '@opentelemetry/api';
 *
 * reportMetrics(node, metrics.getMeter('zlayer-consensus'));
 * ```
 */
export function reportMetrics<Instrument>(node: ClusterNode, meter: OpenTelemetryMeter<Instrument>): () => void {
  const { raft } = localNode('reportMetrics', node);
  const metrics = metricsOf(raft);
  const instruments = new Map<NodeMetric, Instrument>();
  for (const spec of metrics) {
    if (spec.type !== 'histogram') {
      const make = spec.type === 'gauge' ? 'createObservableGauge' : 'createObservableCounter';
      instruments.set(spec, meter[make](METRIC_PREFIX + spec.name, { description: spec.description, unit: spec.unit }));
    }
  }
  const onCollect = (result: Observed<Instrument>): void => {
    const sample = sampleNode(raft);
    for (const [spec, instrument] of instruments) {
      for (const [of, value] of readingsOf(spec, sample)) {
        result.observe(instrument, value, attributesOf(sample, spec, of));
      }
    }
  };
  const observed = [...instruments.values()];
  meter.addBatchObservableCallback(onCollect, observed);
  const stopRecording = recordDurations(metrics, sampleNode(raft), meter);
  return () => {
    stopRecording();
    meter.removeBatchObservableCallback(onCollect, observed);
  };
}

/** OpenTelemetry has no observable histograms, so each value is recorded when it is measured. */
function recordDurations<Instrument>(
  metrics: readonly NodeMetric[],
  sample: NodeSample,
  meter: OpenTelemetryMeter<Instrument>,
): () => void {
  const histograms = metrics.flatMap((spec) => {
    if (spec.type !== 'histogram') {
      return [];
    }
    const advice = { explicitBucketBoundaries: BUCKET_ENDS_MS.map((ms) => ms / 1000) };
    const options = { description: spec.description, unit: spec.unit, advice };
    return [{ spec, recorder: meter.createHistogram(METRIC_PREFIX + spec.name, options) }];
  });
  const known = new Map<string, (ms: number) => void>();
  const find = (name: string): ((ms: number) => void) => {
    for (const { spec, recorder } of histograms) {
      const of = attributeIn(spec, name);
      if (of !== undefined) {
        const attributes = attributesOf(sample, spec, of);
        return (ms) => recorder.record(ms / 1000, attributes);
      }
    }
    return () => undefined;
  };
  return sample.registry.listen((name, ms) => {
    let record = known.get(name);
    if (record === undefined) {
      record = find(name);
      known.set(name, record);
    }
    record(ms);
  });
}
