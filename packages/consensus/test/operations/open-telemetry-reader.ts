import { MeterProvider, MetricReader } from '@opentelemetry/sdk-metrics';
import { reportMetrics } from '../../src/operations/index.ts';

class Reader extends MetricReader {
  protected async onShutdown(): Promise<void> {}
  protected async onForceFlush(): Promise<void> {}
}

/** Collects the values of one metric. Their keys are the values of the metric's own labels, joined by spaces. */
type ReadMetric = ((name: string) => Promise<Map<string, number>>) & { readonly stop: () => void };

/** Reports the node to OpenTelemetry's SDK, with its default, cumulative temporality. */
export function openTelemetryOf(node: Parameters<typeof reportMetrics>[0]): ReadMetric {
  const reader = new Reader();
  const stop = reportMetrics(node, new MeterProvider({ readers: [reader] }).getMeter('test'));
  const read = async (name: string): Promise<Map<string, number>> => {
    const metrics = (await reader.collect()).resourceMetrics.scopeMetrics.flatMap((scope) => scope.metrics);
    const points = metrics.find(({ descriptor }) => descriptor.name === `zlayer.consensus.${name}`)?.dataPoints ?? [];
    return new Map(
      points.map(({ attributes: { cluster, node, ...own }, value }) => [Object.values(own).join(' '), Number(value)]),
    );
  };
  return Object.assign(read, { stop });
}
