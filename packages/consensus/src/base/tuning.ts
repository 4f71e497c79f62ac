/**
 * Tuning parameters are fixed for applications. The simulator and the tests vary them, to reach rare states with little
 * load. No entry point of the package exports this module.
 */
import type { ConfigProblem } from './errors.ts';

const ALLOWS_TUNING = Symbol('allows tuning');

/**
 * Returns a copy of `options` that may set tuning parameters. The permission survives spreading the copy into another
 * object.
 */
export function withTuning<Options extends object>(options: Options): Options {
  return { ...options, [ALLOWS_TUNING]: true };
}

/** Returns a problem for each field of `tuning` that `options` sets without `withTuning`. */
export function tuningProblems(options: object, tuning: object): ConfigProblem[] {
  return Object.entries(tuning)
    .filter(([field]) => field in options && !(ALLOWS_TUNING in options))
    .map(([field, fixed]) => ({ field, rule: `is not configurable; it is always ${fixed}` }));
}
