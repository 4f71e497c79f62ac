/** `npm run bench -- chart`: draws the README's chart from one run of `npm run bench -- --peers`, and prints its table. */
import { readFileSync, writeFileSync } from 'node:fs';
import { createCommand, runCommand } from '../shared/command.ts';
import { drawChart, formatMarkdown, type PeerResults } from './support/peer-chart.ts';

await runCommand(async (argv) => {
  const command = createCommand('bench -- chart', 'Draws the medians of `npm run bench -- --peers`.')
    .option('--json <file>', 'the results of that run', '.bench/results.json')
    .option('--svg <file>', 'where to write the chart', 'docs/pictures/benchmark.svg')
    .parse(argv, { from: 'user' });
  const { json, svg } = command.opts<{ json: string; svg: string }>();
  const results: PeerResults = JSON.parse(readFileSync(json, 'utf8'));
  writeFileSync(svg, drawChart(results));
  console.log(formatMarkdown(results));
  return 0;
});
