/** Two commits beside each other: ratios of what was measured in the same round. */
import { formatRow } from '../../shared/table.ts';
import { summarise } from './statistics.ts';
import { formatNumber } from './table.ts';

const WIDTHS = [46, 9, 9, 6, 13, 16];

/** Operations per second by the name of the figure. */
type Measured = ReadonlyMap<string, number>;

export interface Round {
  readonly before: Measured;
  readonly after: Measured;
  /** The first commit once more. */
  readonly again: Measured;
}

export interface ComparedFigure {
  readonly name: string;
  readonly beforePerSecond: number;
  readonly afterPerSecond: number;
  /** After to before, one for each round. */
  readonly ratios: readonly number[];
  /** Before to itself, one for each round. */
  readonly spread: readonly number[];
}

/** How often a second something was done, or could be: more is better then. `null` for what is neither rate nor time. */
export function perSecond(value: number, unit: string): number | null {
  if (unit === 'ops/s') {
    return value;
  }
  return unit === 'ms' && value > 0 ? 1000 / value : null;
}

/** Figures that only one of the two commits has are left out. */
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
      beforePerSecond: summarise(complete.flatMap(([before, , again]) => [before, again])).median,
      afterPerSecond: summarise(complete.map(([, after]) => after)).median,
      ratios: complete.map(([before, after, again]) => (2 * after) / (before + again)),
      spread: complete.map(([before, , again]) => again / before),
    };
  });
}

export function comparisonHeading(): string {
  return formatRow(['figure', 'before/s', 'after/s', 'ratio', '(min - max)', 'before to itself'], WIDTHS);
}

export function comparisonRow({ name, beforePerSecond, afterPerSecond, ratios, spread }: ComparedFigure): string {
  const ratio = summarise(ratios);
  const self = summarise(spread);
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
