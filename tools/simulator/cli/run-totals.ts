/** Adds up the situations and exemptions of many seeds, and decides whether a long run has tested enough. */
import { formatTable } from '../../shared/table.ts';
import { LOST_CLIENT, type SimOptions } from '../run/sim-options.ts';
import type { Counts } from '../tally.ts';
import type { SeedSummary } from './run-guarded.ts';

/** A run with this much CPU time must reach every situation of its workload. */
export const LONG_RUN_MINUTES = 10;

/** The watches of a lost client are not checked, so few seeds may have one. */
const LOST_CLIENT_SHARE_MAX = 0.1;

/** These options exclude situations on purpose. */
const RESTRICTIONS = ['nodes', 'durationMs', 'faults', 'intensity', 'schedule'] as const;

export interface Total {
  readonly count: number;
  /** The number of seeds with a count above zero. */
  readonly seeds: number;
}

export class RunTotals {
  readonly situations: Map<string, Total> = new Map();
  readonly exemptions: Map<string, Total> = new Map();
  seeds = 0;
  cpuMinutes = 0;

  add({ situations, exemptions = {}, cpuMs = 0 }: Pick<SeedSummary, 'situations' | 'exemptions' | 'cpuMs'>): void {
    this.seeds += 1;
    this.cpuMinutes += cpuMs / 60_000;
    addCounts(this.situations, situations);
    addCounts(this.exemptions, exemptions);
  }

  /** Describes what a long run with these options has failed to test. A short or restricted run has no gaps. */
  gaps(options: Omit<SimOptions, 'seed'>): string[] {
    if (this.cpuMinutes < LONG_RUN_MINUTES || RESTRICTIONS.some((name) => options[name] !== undefined)) {
      return [];
    }
    const gaps = [...this.situations].flatMap(([name, { count }]) =>
      count > 0 ? [] : `no seed has reached '${name}'`,
    );
    const exempted = this.exemptions.get(LOST_CLIENT)?.seeds ?? 0;
    if (exempted > LOST_CLIENT_SHARE_MAX * this.seeds) {
      gaps.push(`the exemption '${LOST_CLIENT}' applied to ${exempted} of ${this.seeds} seeds`);
    }
    return gaps;
  }

  /** Formats the situations and the exemptions as a table. */
  format(): string {
    return formatTable([...rowsOf('SITUATION', this.situations), ...rowsOf('EXEMPTION', this.exemptions)]);
  }
}

function addCounts(totals: Map<string, Total>, counts: Counts): void {
  for (const [name, added] of Object.entries(counts)) {
    const { count = 0, seeds = 0 } = totals.get(name) ?? {};
    totals.set(name, { count: count + added, seeds: seeds + Number(added > 0) });
  }
}

function rowsOf(heading: string, totals: ReadonlyMap<string, Total>): string[][] {
  const rows = [...totals].map(([name, { count, seeds }]) => [name, String(count), String(seeds)]);
  return rows.length === 0 ? [] : [[heading, 'COUNT', 'SEEDS'], ...rows];
}
