/** Outputs the result of a run: as a table for the terminal, and as JSON and HTML files. */

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { formatTable } from '../../shared/table.ts';
import { renderReport } from './html-report.ts';
import type { ChaosResult, NemesisRow } from './result.ts';

const COLUMNS = ['nemesis', 'intervals', 'ok', 'failed', 'unknown', 'gap p50 ms', 'gap p99 ms', 'gap max ms'];

export function reportTable(result: ChaosResult): string {
  const { rows, counts, findings, check, replicas, acknowledgedWrites } = result;
  const verdict = check === null ? 'not checked' : `${check.verdict} in ${check.seconds.toFixed(1)} s`;
  return [
    '',
    formatTable([COLUMNS, ...rows.map(cellsOf)]),
    '',
    `operations: ${counts.ok} ok, ${counts.failed} failed, ${counts.unknown} unknown`,
    `history: ${verdict}; acknowledged writes: ${acknowledgedWrites}; nodes compared: ${replicas.length}`,
    ...findings.map(({ outcome, text }) => `${outcome.toUpperCase()}: ${text}`),
    findings.length === 0 ? 'ok' : `replay: ${result.command}`,
  ].join('\n');
}

function cellsOf({ nemesis, intervals, counts, gaps }: NemesisRow): readonly string[] {
  const [p50, p99, max] = gaps === null ? ['-', '-', '-'] : [gaps.p50, gaps.p99, gaps.max].map((ms) => ms.toFixed(0));
  const numbers = [intervals, counts.ok, counts.failed, counts.unknown].map(String);
  return [nemesis, ...numbers, p50 ?? '', p99 ?? '', max ?? ''];
}

/** The version of the JSON format. Increment it for incompatible changes. */
const FORMAT = 1;

export function writeReport(directory: string, result: ChaosResult): void {
  writeFileSync(join(directory, 'report.json'), `${JSON.stringify({ format: FORMAT, ...result }, null, 2)}\n`);
  writeFileSync(join(directory, 'report.html'), renderReport(result));
}
