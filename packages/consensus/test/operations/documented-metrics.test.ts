/** Compares the definitions of the metrics with their documentation, alerts and dashboard. */

import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import { describe, test } from 'node:test';
import { hostMetrics } from '../../../groups/src/status/metrics.ts';
import { databaseMetrics } from '../../../sqlite/src/node/thread/monitoring.ts';
import { appMetrics } from '../../src/app/metrics.ts';
import { HEALTH_CODES, traitsOf } from '../../src/base/telemetry/health-reason.ts';
import { fullnessMetric } from '../../src/engine/apply/state-quota.ts';
import { certificateMetric } from '../../src/operations/certificate-health.ts';
import { METRICS } from '../../src/operations/metric-table.ts';
import { prometheusName } from '../../src/operations/prometheus-text.ts';

const unread = (): never => assert.fail('only the definitions are used');

/** The metrics of the library and of all extensions. */
const ALL_METRICS = [
  ...METRICS,
  ...[
    certificateMetric(unread),
    fullnessMetric(unread),
    ...appMetrics(unread),
    ...databaseMetrics({ heldMs: 0 }, { lagMs: 0 }),
    ...hostMetrics(unread),
  ].filter(({ name }) => !METRICS.some((own) => own.name === name)),
];

const ROOT = new URL('../../../../', import.meta.url);

describe('documented metrics', () => {
  test('docs/reference/metrics.md has a line for each, with its name, type, unit and label', async () => {
    const text = await readFile(new URL('docs/reference/metrics.md', ROOT), 'utf8');
    const documented = text.split('\n').filter((line) => /^\| `zlayer_\w+` \| \w+ \|/.test(line));
    const units: Readonly<Record<string, string>> = { s: 'seconds', By: 'bytes', '1': 'ratio', '': '0 or 1' };
    const expected = ALL_METRICS.map(({ unit, attribute = '', description, ...spec }) =>
      [
        '',
        `\`${prometheusName({ unit, description, ...spec })}\``,
        spec.type,
        units[unit] ?? unit.slice(1, -1),
        [attribute].flat().join(', '),
        description,
      ]
        .join(' | ')
        .trim(),
    );
    assert.deepEqual(documented.map((line) => line.split(' | ').slice(0, 5).join(' | ')).sort(), expected.sort());
  });

  test('no alert and no panel merges clusters that differ only in their job or namespace', async () => {
    const alerts = await readFile(new URL('examples/monitoring/alerts.yml', ROOT), 'utf8');
    for (const [labels] of alerts.matchAll(/\b(by|on) \(.*?\)/g)) {
      assert.match(labels, /\(job, namespace\b/);
    }
    const { panels } = JSON.parse(await readFile(new URL('examples/monitoring/dashboard.json', ROOT), 'utf8'));
    for (const { type, targets } of panels) {
      for (const { expr, instant } of targets) {
        assert.doesNotMatch(expr, /zlayer_\w+\b(?!{job="\$job",namespace="\$namespace",cluster="\$cluster")/);
        // With a range, the panel would show the last value of nodes that are down.
        assert.ok(type !== 'stat' || instant, expr);
      }
    }
  });

  test('alerts and dashboard name only existing health codes', async () => {
    for (const file of ['alerts.yml', 'alerts.test.yml', 'dashboard.json']) {
      const text = await readFile(new URL(`examples/monitoring/${file}`, ROOT), 'utf8');
      const selectors = text.matchAll(/health_reason\{[^}]*\bcode[=!~]+\\?"([^"\\]*)/g);
      const named = new Set(selectors.flatMap(([, codes = '']) => codes.split('|')));
      assert.deepEqual([...named.difference(new Set(HEALTH_CODES))], [], file);
    }
  });

  test('every health code raises an alert, unless it only reports progress', async () => {
    const alerts = await readFile(new URL('examples/monitoring/alerts.yml', ROOT), 'utf8');
    const excluded =
      /health_reason\{code!~"(.*?)"\} == 1/.exec(alerts)?.[1]?.split('|') ?? assert.fail('no general alert');
    const hasOwnAlert = (code: string): boolean =>
      alerts.includes(
        `alert: Consensus${code.toLowerCase().replaceAll(/(?:^|_)(.)/g, (_, first) => first.toUpperCase())}\n`,
      );
    // The alert on readiness covers the codes that are not warnings.
    assert.match(alerts, /expr: zlayer_consensus_ready == 0$/m);
    const silent = excluded.filter((code) => traitsOf(code).isWarning && !hasOwnAlert(code));
    assert.deepEqual(
      silent.filter((code) => traitsOf(code).logLevel !== 'info'),
      [],
    );
  });

  test('alerts and dashboard use only existing metrics', async () => {
    const names = ALL_METRICS.map(prometheusName);
    for (const file of ['alerts.yml', 'alerts.test.yml', 'dashboard.json']) {
      const text = await readFile(new URL(`examples/monitoring/${file}`, ROOT), 'utf8');
      const asked = new Set(text.match(/zlayer_\w+/g));
      assert.ok(asked.size > 5);
      assert.deepEqual(
        [...asked].filter((name) => !names.includes(name.replace(/_(bucket|count|sum)$/, ''))),
        [],
        file,
      );
    }
  });
});
