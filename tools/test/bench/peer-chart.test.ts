import assert from 'node:assert/strict';
import { test } from 'node:test';
import { drawChart, formatMarkdown, type PeerResults } from '../../bench/support/peer-chart.ts';

const LOADS = [
  'write 256 B, 1',
  'write 256 B, 16',
  'write 256 B, 256',
  'write 64 KiB, 16',
  'read, 1',
  'read, 16',
  'read, 256',
];

function resultsOf(medians: Readonly<Record<string, number>>): PeerResults {
  const figures = LOADS.flatMap((load) =>
    Object.entries(medians).map(([system, median]) => ({ name: `${load}: ${system}`, median })),
  );
  return { machine: { cores: 2, commit: null }, settings: { repeats: 5 }, scenarios: [{ figures }] };
}

test('the bars are proportional to the medians, and the table has the same figures', () => {
  const results = resultsOf({ ours: 12_340, hashicorp: 49_360, 'etcd 3.6': 24_680 });
  const lengths = [...drawChart(results).matchAll(/<rect x=\S+ y=\S+ width="(\d+)"/g)].map(([, width]) => width);
  assert.deepEqual(lengths.slice(-3), ['110', '440', '220']);
  assert.equal(formatMarkdown(results).split('\n')[2], '| writes, 1 in flight | 12,300 | 49,400 | 24,700 |');
});

test('results that lack a system are rejected', () => {
  assert.throws(() => drawChart(resultsOf({ ours: 1, 'etcd 3.6': 1 })), /no figure 'write 256 B, 1: hashicorp'/);
});
