/** The moment at which a process is killed. It is derived from a seed, so that it can be replayed. */
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';

/** The kill comes `delayUs` microseconds after the `occurrence`-th report with this name. */
export interface KillPoint {
  readonly name: string;
  readonly occurrence: number;
  readonly delayUs: number;
  /**
   * With `self`, the process blocks its main thread for the delay and then kills itself. With `parent`, it keeps
   * working until the parent's signal arrives.
   */
  readonly by: 'self' | 'parent';
}

/** The relative probability of choosing a report, and the highest occurrence that may be chosen. */
export interface KillTarget {
  readonly weight: number;
  readonly occurrences: number;
  /** Multiplies the delay of the kill, for a report that precedes a long operation. Default: 1. */
  readonly delayFactor?: number;
}

export type KillTargets = Readonly<Record<string, KillTarget>>;

export function pickKillPoint(random: SeededRandom, targets: KillTargets): KillPoint {
  const weights = Object.fromEntries(Object.entries(targets).map(([name, { weight }]) => [name, weight]));
  const name = random.weighted(weights);
  const { occurrences = 1, delayFactor = 1 } = targets[name] ?? {};
  return {
    name,
    occurrence: random.integer(1, occurrences),
    delayUs: delayFactor * random.integer(0, random.pick([0, 0, 100, 300, 1000, 1000, 3000, 20_000])),
    by: random.pick(['self', 'parent', 'parent']),
  };
}

export function describeKillPoint({ name, occurrence, delayUs, by }: KillPoint): string {
  return `${delayUs} us after '${name}' #${occurrence}, by ${by}`;
}

/** Busy-waits. Timers are too coarse to hit the gap between two writes of one commit. */
export function spin(us: number): void {
  const end = performance.now() + us / 1000;
  while (performance.now() < end) {}
}
