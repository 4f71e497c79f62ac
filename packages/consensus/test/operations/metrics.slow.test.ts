/** The metrics of running nodes, for Prometheus and OpenTelemetry. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { describe, test } from 'node:test';
import {
  AggregationTemporality,
  type DataPoint,
  type Histogram as HistogramValue,
  InMemoryMetricExporter,
  MeterProvider,
  PeriodicExportingMetricReader,
} from '@opentelemetry/sdk-metrics';
import { skipUnless } from '../../../../test/support/programs.ts';
import { reportMetrics } from '../../src/operations/index.ts';
import { METRICS } from '../../src/operations/metric-table.ts';
import { prometheusName, prometheusText } from '../../src/operations/prometheus-text.ts';
import { type KvNode, startCluster, writeMany } from '../support/cluster.ts';

const NEEDS_PROMTOOL = {
  skip: skipUnless(spawnSync('promtool', ['--version']).status === 0, 'the Debian package prometheus'),
};
const ROOT = new URL('../../../../', import.meta.url);

/** Returns the value of the line with this name and these labels. */
function readValue(node: KvNode, name: string, ...labels: string[]): number | undefined {
  const lines = prometheusText(node.raft).split('\n');
  const line = lines.find((each) => each.startsWith(`${name}{`) && labels.every((label) => each.includes(label)));
  return line === undefined ? undefined : Number(line.split(' ').at(-1));
}

describe('metrics', () => {
  test('a leader reports its role, log positions, peers and request durations', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    const node = cluster.node(1);
    await writeMany(node, 5);
    const { lastApplied, currentTerm } = node.metrics();
    assert.equal(readValue(node, 'zlayer_consensus_role', 'role="leader"', 'node="1"', 'cluster="test"'), 1);
    assert.equal(readValue(node, 'zlayer_consensus_role', 'role="follower"'), 0);
    assert.equal(readValue(node, 'zlayer_consensus_term'), currentTerm);
    assert.equal(readValue(node, 'zlayer_consensus_log_index', 'position="applied"'), lastApplied.index);
    assert.equal(readValue(node, 'zlayer_consensus_request_duration_seconds_count'), 5);
    assert.equal(readValue(node, 'zlayer_consensus_request_duration_seconds_bucket', 'le="+Inf"'), 5);
    for (const name of ['zlayer_consensus_voters_spare', 'zlayer_consensus_ready']) {
      await node.wait().metrics(() => readValue(node, name) === 1, `${name} to be 1`);
    }
    await node
      .wait()
      .metrics(() => readValue(node, 'zlayer_consensus_peer_lag', 'peer="3"') === 0, 'node 3 to be level');
    assert.equal(readValue(cluster.node(2), 'zlayer_consensus_peer_lag'), undefined, 'followers do not know');
    assert.ok((readValue(cluster.node(2), 'zlayer_consensus_leader_changes_total') ?? 0) >= 1);
  });

  test('counts failures by code, and still reports after the node has stopped', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    const node = cluster.node(1);
    await Promise.all([cluster.stop(2), cluster.stop(3)]);
    await assert.rejects(node.propose({ key: 'a', value: 1 }, { timeoutMs: 20 }), { code: 'INDETERMINATE' });
    assert.equal(readValue(node, 'zlayer_consensus_requests_failed_total', 'code="INDETERMINATE"'), 1);
    await node.raft.shutdown();
    assert.equal(readValue(node, 'zlayer_consensus_role', 'role="shutdown"'), 1);
    assert.equal(readValue(node, 'zlayer_consensus_health_reason', 'code="STOPPED"'), 1);
    assert.equal(readValue(node, 'zlayer_consensus_events_total', 'type="stopped"'), 1);
  });

  test('has no line for a member that was removed', async (t) => {
    const node = (await startCluster(t, { ids: [1], learners: [2, 3] })).node(1);
    const peersAfterTraffic = (): Set<string> => {
      for (const peer of [2, 3]) {
        node.raft.runtime.inbound.countBytes?.(peer, 'sent', 10);
        node.raft.runtime.inbound.countBytes?.(peer, 'received', 10);
      }
      return new Set(prometheusText(node.raft).match(/(?<=peer=")\d+/g));
    };
    assert.deepEqual(peersAfterTraffic(), new Set(['2', '3']));
    await node.removeMember(2);
    await node.wait().metrics(({ replication }) => replication?.has(2) === false, 'node 2 to learn of its removal');
    assert.deepEqual(peersAfterTraffic(), new Set(['3']));
  });

  test('escapes quotes and line breaks in label values', async (t) => {
    const cluster = await startCluster(t, { ids: [1], config: { clusterName: 'a"b\\c\nd' } });
    assert.equal(readValue(cluster.node(1), 'zlayer_consensus_ready', 'cluster="a\\"b\\\\c\\nd"'), 1);
  });

  test('reports every metric with a value to OpenTelemetry until it is stopped', async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    const exporter = new InMemoryMetricExporter(AggregationTemporality.CUMULATIVE);
    const reader = new PeriodicExportingMetricReader({ exporter, exportIntervalMillis: 3_600_000 });
    const provider = new MeterProvider({ readers: [reader] });
    t.after(() => provider.shutdown());
    const node = cluster.node(1);
    const stop = reportMetrics(node, provider.getMeter('test'));
    await writeMany(node, 3);
    const told = prometheusText(node.raft);
    await provider.forceFlush();
    const exported = exporter.getMetrics()[0]?.scopeMetrics[0]?.metrics ?? [];
    const found = new Map(exported.map((metric) => [metric.descriptor.name, metric]));
    const term = found.get('zlayer.consensus.term')?.dataPoints[0] as DataPoint<number> | undefined;
    assert.equal(term?.value, node.metrics().currentTerm);
    assert.deepEqual(term.attributes, { cluster: 'test', node: '1' });
    const durations = found.get('zlayer.consensus.request.duration')?.dataPoints[0];
    assert.equal((durations as DataPoint<HistogramValue> | undefined)?.value.count, 3);
    for (const spec of METRICS) {
      if (told.includes(`\n${prometheusName(spec)}{`)) {
        assert.ok(found.has(`zlayer.consensus.${spec.name}`), spec.name);
      }
    }
    stop();
    exporter.reset();
    await writeMany(node, 3);
    await provider.forceFlush();
    const later = exporter.getMetrics()[0]?.scopeMetrics[0]?.metrics ?? [];
    const kept = later.find(({ descriptor }) => descriptor.name === 'zlayer.consensus.request.duration')?.dataPoints[0];
    assert.equal((kept as DataPoint<HistogramValue> | undefined)?.value.count, 3, 'nothing came after it was stopped');
  });

  test('promtool accepts the alerts, and their tests pass', NEEDS_PROMTOOL, () => {
    const cwd = new URL('examples/monitoring/', ROOT);
    const run = (...words: string[]) => spawnSync('promtool', words, { cwd, encoding: 'utf8' });
    for (const words of [
      ['check', 'rules', 'alerts.yml'],
      ['test', 'rules', 'alerts.test.yml'],
    ]) {
      const { status, stdout, stderr } = run(...words);
      assert.equal(status, 0, stdout + stderr);
    }
  });

  test('promtool accepts the exposition format', NEEDS_PROMTOOL, async (t) => {
    const cluster = await startCluster(t, { ids: [1, 2, 3] });
    await writeMany(cluster.node(1), 3);
    const input = prometheusText(cluster.node(1).raft);
    const { status, stderr } = spawnSync('promtool', ['check', 'metrics'], { input, encoding: 'utf8' });
    assert.equal(status, 0, stderr);
  });
});
