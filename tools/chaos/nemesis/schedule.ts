/** When which fault happens: drawn from the seed alone, before anything is started. */

import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { FAULTS, type FaultName, type PlannedFault } from './fault.ts';

export interface ScheduleOptions {
  readonly seed: number;
  readonly seconds: number;
  readonly nodes: number;
  readonly nemeses: readonly FaultName[];
}

/** The delay before the first fault. */
const QUIET_START_MS = 1000;

/** Each additional nemesis lengthens all pauses by this fraction, so that the cluster progresses between faults. */
const CALM_PER_KIND = 0.35;

/**
 * Returns the faults in time order. Each nemesis has its own random stream, and cycles through all its variants before
 * it repeats one.
 */
export function makeSchedule(options: ScheduleOptions): readonly PlannedFault[] {
  return options.nemeses.flatMap((nemesis) => planOf(nemesis, options)).sort((a, b) => a.atMs - b.atMs);
}

function planOf(nemesis: FaultName, { seed, seconds, nodes, nemeses }: ScheduleOptions): readonly PlannedFault[] {
  const random = new SeededRandom(seed).fork(`faults of ${nemesis}`);
  const { variants, holdMs, calmMs } = FAULTS[nemesis];
  const stretch = 1 + CALM_PER_KIND * (nemeses.length - 1);
  const places = Array.from({ length: nodes }, (_, place) => place);
  const plan: PlannedFault[] = [];
  let left: readonly string[] = [];
  let atMs = QUIET_START_MS + (nemeses.length > 1 ? Math.round(random.integer(...calmMs) * random.next() * 2) : 0);
  while (atMs < seconds * 1000) {
    if (left.length === 0) {
      left = random.shuffle(variants);
    }
    const [variant = '', ...others] = left;
    left = others;
    const fault: PlannedFault = {
      nemesis,
      atMs,
      holdMs: random.integer(...holdMs),
      variant,
      order: random.shuffle(places),
      strength: Math.round(random.next() * 100) / 100,
    };
    plan.push(fault);
    atMs += fault.holdMs + Math.round(random.integer(...calmMs) * stretch);
  }
  return plan;
}

/** Formats a fault as one line of `--plan` output. */
export function describeFault({ nemesis, atMs, holdMs, variant, order, strength }: PlannedFault): string {
  const when = `${(atMs / 1000).toFixed(1).padStart(7)} s`;
  const how = `${nemesis.padEnd(11)}${variant.padEnd(15)}${String(holdMs).padStart(6)} ms`;
  return `${when}  ${how}  order ${order.map((place) => place + 1).join(' ')}  strength ${strength.toFixed(2)}`;
}
