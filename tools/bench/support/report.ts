/** Reports the results, as a table for the terminal and as a JSON file. */

import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { formatRow } from '../../shared/table.ts';
import { type Figure, summarize, type Target } from './figure.ts';
import type { Machine } from './machine.ts';
import type { ScenarioOutcome } from './run-scenario.ts';
import type { Scenario, ScenarioSettings } from './scenario.ts';

const COLUMNS = ['figure', 'median', 'unit', 'min - max', 'CPU us/op', 'p50 ms', 'p99 ms', 'target'];
const WIDTHS = [60, 9, 7, 19, 9, 8, 8, 17];

/** Formats the title of a scenario and the column headings. */
export function tableHeading(name: string, title: string): string {
  const headings = formatRow(COLUMNS, WIDTHS);
  return `\n${name}: ${title}\n${headings}\n${'-'.repeat(headings.length)}`;
}

export function tableRow(figure: Figure): string {
  const { median, min, max } = summarize(figure.values);
  return formatRow(
    [
      figure.name,
      formatNumber(median),
      figure.unit,
      `${formatNumber(min)} - ${formatNumber(max)}`,
      formatMedian(figure.cpuUsPerOperation),
      formatMedian(figure.p50Ms),
      formatMedian(figure.p99Ms),
      figure.target === null ? '' : formatTarget(figure.target, median),
    ],
    WIDTHS,
  );
}

function meetsTarget(target: Target, median: number): boolean {
  return 'atLeast' in target ? median >= target.atLeast : median <= target.atMost;
}

/** Formats a number with thousands separators, rounded to about three significant digits or to an integer. */
export function formatNumber(value: number): string {
  const magnitude = Math.abs(value);
  let decimals = 3;
  if (magnitude >= 100 || value === 0) {
    decimals = 0;
  } else if (magnitude >= 10) {
    decimals = 1;
  } else if (magnitude >= 1) {
    decimals = 2;
  }
  return value.toLocaleString('en-US', { minimumFractionDigits: decimals, maximumFractionDigits: decimals });
}

function formatMedian(values: readonly number[]): string {
  return values.length === 0 ? '' : formatNumber(summarize(values).median);
}

function formatTarget(target: Target, median: number): string {
  const limit = 'atLeast' in target ? `>= ${formatNumber(target.atLeast)}` : `<= ${formatNumber(target.atMost)}`;
  return `${limit} ${meetsTarget(target, median) ? 'ok' : 'MISSED'}`;
}

export interface MeasuredScenario extends ScenarioOutcome {
  /** The number of cores that other programs were using when the scenario started. */
  readonly busyCoresBefore: number;
}

export interface BenchResults {
  readonly machine: Machine;
  readonly startedAt: Date;
  readonly settings: Pick<ScenarioSettings, 'repeats' | 'isQuick' | 'inFlight'>;
  readonly scenarios: readonly (readonly [Scenario, MeasuredScenario])[];
}

/** Incremented on incompatible changes to the JSON file. */
const FORMAT = 1;

export function writeResults(path: string, { startedAt, scenarios, ...rest }: BenchResults): void {
  const content = {
    format: FORMAT,
    ...rest,
    startedAt: startedAt.toISOString(),
    scenarios: scenarios.map(([{ name, title }, { figures, seconds, error, busyCoresBefore }]) => ({
      name,
      title,
      seconds: Math.round(seconds),
      error,
      busyCoresBefore,
      figures: figures.map(describeFigure),
    })),
  };
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, `${JSON.stringify(content, null, 2)}\n`);
}

function describeFigure({ target, ...figure }: Figure): object {
  const summary = summarize(figure.values);
  const isMet = target === null ? null : meetsTarget(target, summary.median);
  return { ...figure, ...summary, target: target === null ? null : { ...target, isMet } };
}
