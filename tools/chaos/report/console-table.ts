/** Outputs the result of a run: as a table for the terminal, and as JSON and HTML files. */
import { type ChaosResult, type NemesisRow } from './result.ts';
import { formatTable } from '../../shared/table.ts';

const COLUMNS = ['nemesis', 'intervals', 'ok', 'failed', 'unknown', 'gap p50 ms', 'gap p99 ms', 'gap max ms'];

export function reportTable(result: ChaosResult): string {
  const { rows, counts, findings, check, replicas, acknowledgedWrites } = result;
  const verdict = check === null ? 'not checked' : `${check.verdict} in ${check.seconds.toFixed(1)} s`;
  return [
    '',
    formatTable([COLUMNS, ...rows.map(cellsOf)]),
    '',
    `operations: ${counts.ok} ok, ${counts.failed} failed, ${counts.unknown} unknown`,
    `history: ${verdict}; acknowledged writes found: ${acknowledgedWrites}; nodes compared: ${replicas.length}`,
    ...findings.map(({ outcome, text }) => `${outcome.toUpperCase()}: ${text}`),
    findings.length === 0 ? 'ok' : `replay: ${result.command}`,
  ].join('\n');
}

function cellsOf({ nemesis, intervals, counts, gaps }: NemesisRow): readonly string[] {
  const [p50, p99, max] = gaps === null ? ['-', '-', '-'] : [gaps.p50, gaps.p99, gaps.max].map((ms) => ms.toFixed(0));
  const numbers = [intervals, counts.ok, counts.failed, counts.unknown].map(String);
  return [nemesis, ...numbers, p50 ?? '', p99 ?? '', max ?? ''];
}
