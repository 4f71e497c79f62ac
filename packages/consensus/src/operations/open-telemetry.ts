/** Reports metrics to OpenTelemetry. The application passes in the API, so the library does not depend on it. */

import { BUCKET_ENDS_MS } from '../base/telemetry/histogram.ts';
import type { GaugeSpec, Reading } from '../base/telemetry/metric-spec.ts';
import { type ClusterNode, localNode } from '../node/cluster-node.ts';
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
 * Reports a node's metrics to OpenTelemetry. Returns a function that stops the reporting after the next collection.
 * A gauge that has ended, such as one of a former leader, gets a neutral value: see docs/reference/metrics.md.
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
  const observables = metrics.flatMap((spec) => {
    if (spec.type === 'histogram') {
      return [];
    }
    const make = spec.type === 'gauge' ? 'createObservableGauge' : 'createObservableCounter';
    const instrument = meter[make](METRIC_PREFIX + spec.name, { description: spec.description, unit: spec.unit });
    const read = spec.type === 'gauge' ? withEndedSeries(spec) : (sample: NodeSample) => readingsOf(spec, sample);
    return [{ spec, instrument, read }];
  });
  const instruments = observables.map(({ instrument }) => instrument);
  let isStopping = false;
  const onCollect = (result: Observed<Instrument>): void => {
    const sample = sampleNode(raft);
    for (const { spec, instrument, read } of observables) {
      for (const [of, value] of read(sample)) {
        result.observe(instrument, value, attributesOf(sample, spec, of));
      }
    }
    if (isStopping) {
      // The SDK is iterating over its callbacks.
      queueMicrotask(() => meter.removeBatchObservableCallback(onCollect, instruments));
    }
  };
  meter.addBatchObservableCallback(onCollect, instruments);
  const stopRecording = recordDurations(metrics, sampleNode(raft), meter);
  return () => {
    stopRecording();
    // Without a last collection, the SDK would export a stopped node as a ready leader for ever.
    isStopping = true;
  };
}

/**
 * Returns a function that reads a gauge, and gives a neutral value to each series that has ended. With cumulative
 * temporality, the SDK cannot end a series, and repeats its last value. NaN is no substitute: OTLP's JSON exporter
 * writes it as `null`, for which a collector may reject the whole batch.
 */
function withEndedSeries({ read, neutral }: GaugeSpec<NodeSample>): (sample: NodeSample) => readonly Reading[] {
  const known = new Map<string, Reading>();
  return (sample) => {
    for (const [key, [of, lastValue]] of known) {
      known.set(key, [of, neutral?.(sample, lastValue) ?? 0]);
    }
    for (const reading of read(sample)) {
      known.set(JSON.stringify(reading[0]), reading);
    }
    return [...known.values()];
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
    const record = known.getOrInsertComputed(name, () => find(name));
    record(ms);
  });
}
