/** Formats mutant results as text and as JSON. */
import type { SeedSummary } from '../simulator/cli/run-guarded.ts';
import type { BaselineFailure } from './baseline.ts';
import type { HuntResult } from './hunt.ts';

/** Returns the violated property of the simulator, or the core invariant that stopped a node. */
function caughtBy({ property, message }: SeedSummary): string {
  const invariant = /invariant (I\d+) violated/.exec(message ?? '');
  return invariant?.[1] === undefined ? (property ?? 'unknown') : `invariant ${invariant[1]}`;
}

export function resultLine({ mutant, caught, seeds, seconds }: HuntResult): string {
  const cost = `${String(seeds.length).padStart(5)} seeds ${seconds.toFixed(1).padStart(7)} s`;
  const verdict = caught === null ? 'NOT CAUGHT' : `${caughtBy(caught)} (seed ${caught.seed})`;
  return `${mutant.name.padEnd(36)} ${cost}  ${verdict}`;
}

export function baselineLine({ options, seed, summary }: BaselineFailure): string {
  return `the unmodified library fails seed ${seed} with ${JSON.stringify(options)}: ${summary.outcome}: ${summary.message ?? ''}`;
}

export function resultJson(result: HuntResult): object {
  const { mutant, caught, seeds, seconds, cpuSeconds } = result;
  return {
    name: mutant.name,
    options: mutant.options ?? {},
    seeds: seeds.length,
    seconds,
    cpuSeconds,
    caught:
      caught === null
        ? null
        : { seed: caught.seed, outcome: caught.outcome, by: caughtBy(caught), message: caught.message },
  };
}
