/**
 * Adds metrics to a registry of prom-client. The application passes the registry in, so the library does not depend on
 * prom-client.
 */

import { type ClusterNode, localNode } from '../node/cluster-node.ts';
import type { ConsensusNode } from '../node/consensus-node.ts';
import { metricsOf, sampleNode } from './measured.ts';
import type { NodeMetric } from './metric-table.ts';
import { prometheusName, seriesOf } from './prometheus-text.ts';

/** The methods of prom-client's `Registry` that `registerMetrics` uses. */
export interface PromClientRegistry {
  /** Adds a metric. */
  registerMetric(metric: object): void;
  /** Returns the metric with this name, if there is one. */
  getSingleMetric(name: string): unknown;
  /** Removes the metric with this name. */
  removeSingleMetric(name: string): void;
}

/**
 * Adds a node's metrics to a prom-client registry, with the names and labels of `/raft/metrics`. They are read at each
 * scrape. Several nodes can share a registry; a node replaces an earlier one with the same cluster name and ID.
 *
 * ```js
 * import { register } from 'prom-client';
 *
 * registerMetrics(node, register);
 * ```
 *
 * @returns A function that removes the node's metrics.
 * @throws TypeError if the registry already has another metric with the name of one of these metrics. Nothing is added
 * then.
 */
export function registerMetrics(target: ClusterNode, registry: PromClientRegistry): () => void {
  const node = localNode('registerMetrics', target);
  const key = `${node.raft.config().clusterName}/${node.nodeId}`;
  const metrics = metricsOf(node.raft).map((spec) => {
    const name = prometheusName(spec);
    const metric = registry.getSingleMetric(name) ?? new RegisteredMetric(spec);
    if (!(metric instanceof RegisteredMetric)) {
      throw new TypeError(`the registry already has a different metric named ${name}`);
    }
    return { name, metric, spec };
  });
  for (const { name, metric, spec } of metrics) {
    metric.nodes.set(key, { node, spec });
    if (registry.getSingleMetric(name) !== metric) {
      registry.registerMetric(metric);
    }
  }
  return () => {
    for (const { name, metric } of metrics) {
      if (metric.nodes.get(key)?.node === node) {
        metric.nodes.delete(key);
      }
      if (metric.nodes.size === 0 && registry.getSingleMetric(name) === metric) {
        registry.removeSingleMetric(name);
      }
    }
  };
}

/**
 * A metric in the shape that a prom-client registry reads. prom-client's own classes are not used, because its
 * `Histogram` cannot be filled from existing counts.
 */
class RegisteredMetric {
  /** The metric's name. It is writable because a registry in the OpenMetrics format removes the suffix `_total`. */
  name: string;
  readonly help: string;
  readonly type: NodeMetric['type'];
  /** Tells an `AggregatorRegistry` not to add up values. Their labels already distinguish the nodes. */
  readonly aggregator = 'first';
  readonly nodes = new Map<string, { readonly node: ConsensusNode<unknown, unknown>; readonly spec: NodeMetric }>();

  constructor(spec: NodeMetric) {
    this.name = prometheusName(spec);
    this.help = spec.description;
    this.type = spec.type;
  }

  async get(): Promise<object> {
    const { name, help, type, aggregator } = this;
    const values = [...this.nodes.values()]
      .flatMap(({ node, spec }) => seriesOf(spec, sampleNode(node.raft)))
      .map(({ suffix, labels, value }) => ({ labels, value, ...(suffix !== '' && { metricName: name + suffix }) }));
    return { name, help, type, aggregator, values };
  }

  /** Called by `resetMetrics`. The values belong to the nodes, so there is nothing to reset. */
  reset(): void {}
}
