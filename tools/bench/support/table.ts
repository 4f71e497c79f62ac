/** The report as text. */
import { formatRow } from '../../shared/table.ts';
import type { Figure, Floor } from './figure.ts';
import { summarise } from './statistics.ts';

const COLUMNS = ['figure', 'median', 'unit', 'min - max', 'CPU us/op', 'p50 ms', 'p99 ms', 'floor'];
const WIDTHS = [46, 9, 6, 19, 9, 8, 8, 17];

/** The heading of a scenario and of its columns. */
export function tableHeading(name: string, title: string): string {
  const headings = formatRow(COLUMNS, WIDTHS);
  return `\n${name}: ${title}\n${headings}\n${'-'.repeat(headings.length)}`;
}

export function tableRow(figure: Figure): string {
  const { median, min, max } = summarise(figure.values);
  return formatRow(
    [
      figure.name,
      formatNumber(median),
      figure.unit,
      `${formatNumber(min)} - ${formatNumber(max)}`,
      formatMedian(figure.cpuUsPerOperation),
      formatMedian(figure.p50Ms),
      formatMedian(figure.p99Ms),
      figure.floor === null ? '' : formatFloor(figure.floor, median),
    ],
    WIDTHS,
  );
}

/** Whether the median of a figure is as good as it should be. */
export function meetsFloor(floor: Floor, median: number): boolean {
  return 'atLeast' in floor ? median >= floor.atLeast : median <= floor.atMost;
}

/** Three significant digits where there are no more before the point, thousands grouped. */
export function formatNumber(value: number): string {
  const magnitude = Math.abs(value);
  const decimals = magnitude >= 100 || value === 0 ? 0 : magnitude >= 10 ? 1 : magnitude >= 1 ? 2 : 3;
  return value.toLocaleString('en-US', { minimumFractionDigits: decimals, maximumFractionDigits: decimals });
}

function formatMedian(values: readonly number[]): string {
  return values.length === 0 ? '' : formatNumber(summarise(values).median);
}

function formatFloor(floor: Floor, median: number): string {
  const limit = 'atLeast' in floor ? `>= ${formatNumber(floor.atLeast)}` : `<= ${formatNumber(floor.atMost)}`;
  return `${limit} ${meetsFloor(floor, median) ? 'ok' : 'MISSED'}`;
}
