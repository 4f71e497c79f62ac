/** Compares two commits by the ratios of their results within each round, which cancels out slow drift. */
import { formatRow } from '../../shared/table.ts';
import { summarize } from './figure.ts';
import { formatNumber } from './report.ts';

const WIDTHS = [46, 9, 9, 6, 13, 16];

/** Operations per second, by figure name. */
type Measured = ReadonlyMap<string, number>;

export interface Round {
  readonly before: Measured;
  readonly after: Measured;
  /** A second run of the `before` commit. */
  readonly again: Measured;
}

export interface ComparedFigure {
  readonly name: string;
  readonly beforePerSecond: number;
  readonly afterPerSecond: number;
  /** The ratio of `after` to the mean of the two `before` runs, for each round. */
  readonly ratios: readonly number[];
  /** The ratio of the two `before` runs, for each round. This shows the noise. */
  readonly spread: readonly number[];
}

/** Converts a rate or a duration to a rate, so that higher is always better. Returns `null` for other units. */
export function perSecond(value: number, unit: string): number | null {
  if (unit === 'ops/s') {
    return value;
  }
  return unit === 'ms' && value > 0 ? 1000 / value : null;
}

/** Omits figures that only one of the two commits reports. */
export function compareRounds(rounds: readonly Round[]): ComparedFigure[] {
  const names = [...(rounds[0]?.before.keys() ?? [])];
  return names.flatMap((name) => {
    const values = rounds.map(
      ({ before, after, again }) => [before.get(name), after.get(name), again.get(name)] as const,
    );
    const complete = values.filter((round): round is [number, number, number] => !round.includes(undefined));
    if (complete.length === 0) {
      return [];
    }
    return {
      name,
      beforePerSecond: summarize(complete.flatMap(([before, , again]) => [before, again])).median,
      afterPerSecond: summarize(complete.map(([, after]) => after)).median,
      ratios: complete.map(([before, after, again]) => (2 * after) / (before + again)),
      spread: complete.map(([before, , again]) => again / before),
    };
  });
}

export function comparisonHeading(): string {
  return formatRow(['figure', 'before/s', 'after/s', 'ratio', '(min - max)', 'noise'], WIDTHS);
}

export function comparisonRow({ name, beforePerSecond, afterPerSecond, ratios, spread }: ComparedFigure): string {
  const ratio = summarize(ratios);
  const self = summarize(spread);
  return formatRow(
    [
      name,
      formatNumber(beforePerSecond),
      formatNumber(afterPerSecond),
      ratio.median.toFixed(3),
      `(${ratio.min.toFixed(2)} - ${ratio.max.toFixed(2)})`,
      `${self.min.toFixed(2)} - ${self.max.toFixed(2)}`,
    ],
    WIDTHS,
  );
}
