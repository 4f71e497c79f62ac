import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { AggregatorRegistry, Gauge, type OpenMetricsContentType, Registry } from 'prom-client';
import { registerMetrics } from '../../src/operations/index.ts';
import { prometheusText } from '../../src/operations/prometheus-text.ts';
import { startCluster, writeMany } from '../support/cluster.ts';

const linesOf = (text: string): string[] => text.split('\n').filter((line) => line !== '');

async function nodesIn(registry: Registry): Promise<string[]> {
  const text = await registry.metrics();
  return [...text.matchAll(/^zlayer_consensus_term\{.*node="(\d)"/gm)].map(([, id = '']) => id);
}

describe('registerMetrics', () => {
  test('a registry serves the same lines as the node, also after a reset and through an aggregator', async (t) => {
    const node = (await startCluster(t, { ids: [1] })).node(1);
    const registry = new Registry();
    registerMetrics(node, registry);
    await writeMany(node, 5);
    // The values of a stopped node do not change between scrapes.
    await node.raft.shutdown();
    const expected = linesOf(prometheusText(node.raft));
    assert.ok(expected.includes('zlayer_consensus_request_duration_seconds_count{cluster="test",node="1"} 5'));
    registry.resetMetrics();
    assert.deepEqual(linesOf(await registry.metrics()), expected);
    const aggregated = AggregatorRegistry.aggregate([await registry.getMetricsAsJSON()]);
    assert.deepEqual(linesOf(await aggregated.metrics()), expected);
  });

  test('counters keep their names in the OpenMetrics format', async (t) => {
    const node = (await startCluster(t, { ids: [1] })).node(1);
    const registry = new Registry<OpenMetricsContentType>();
    registry.setContentType(Registry.OPENMETRICS_CONTENT_TYPE);
    const unregister = registerMetrics(node, registry);
    assert.match(await registry.metrics(), /^zlayer_consensus_leader_changes_total\{/m);
    unregister();
    assert.deepEqual(registry.getMetricsAsArray(), []);
  });

  test('nodes share a registry, and a node replaces an earlier one with its ID', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2] });
    const registry = new Registry();
    const removeEarlier = registerMetrics((await startCluster(t, { ids: [1] })).node(1), registry);
    const removeFirst = registerMetrics(cluster.node(1), registry);
    const removeSecond = registerMetrics(cluster.node(2), registry);
    assert.deepEqual(await nodesIn(registry), ['1', '2']);
    removeEarlier();
    assert.deepEqual(await nodesIn(registry), ['1', '2']);
    removeFirst();
    assert.deepEqual(await nodesIn(registry), ['2']);
    removeSecond();
    assert.deepEqual(registry.getMetricsAsArray(), []);
  });

  test('adds nothing if one of the names is taken', async (t) => {
    const node = (await startCluster(t, { ids: [1] })).node(1);
    const registry = new Registry();
    const taken = new Gauge({ name: 'zlayer_consensus_ready', help: 'taken', registers: [registry] });
    assert.throws(() => registerMetrics(node, registry), /different metric named zlayer_consensus_ready/);
    assert.deepEqual(registry.getMetricsAsArray(), [taken]);
  });
});
