/** The table style of the tools: no borders, the first column left-aligned and all others right-aligned. */
import Table from 'cli-table3';

type Row = readonly string[];

const BORDERS = ['top', 'bottom'].flatMap((side) => [side, `${side}-left`, `${side}-mid`, `${side}-right`]);
const NO_BORDERS = Object.fromEntries(
  [...BORDERS, 'left', 'left-mid', 'mid', 'mid-mid', 'right', 'right-mid'].map((name) => [name, '']),
);

/** Formats a table. Columns without an entry in `widths` are as wide as their widest cell. */
export function formatTable(rows: readonly Row[], widths: readonly number[] = []): string {
  const table = new Table({
    colWidths: [...widths],
    colAligns: (rows[0] ?? []).map((_, column) => (column === 0 ? 'left' : 'right')),
    chars: { ...NO_BORDERS, middle: '  ' },
    style: { border: [], 'padding-left': 0, 'padding-right': 0 },
  });
  table.push(...rows.map((row) => [...row]));
  return table.toString().replaceAll(/ +$/gm, '');
}

/** Formats one row of a table that is printed while results arrive. A cell that exceeds its width is not truncated. */
export function formatRow(row: Row, minWidths: readonly number[]): string {
  const widths = row.map((cell, column) => Math.max(cell.length, minWidths[column] ?? 0));
  return formatTable([row], widths);
}
