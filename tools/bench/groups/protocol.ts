/** The commands that the benchmark sends to a host, as lines of JSON, and their results. Groups are numbered from 1. */

export interface Commands {
  /** Writes once to each group, and retries failures until the time limit. `took` has the latencies in ms. */
  touch: [{ groups: number[]; inFlight: number; limitMs: number }, { took: number[]; retries: number }];
  /** Spreads `count` writes over the groups. */
  load: [{ groups: number[]; count: number; inFlight: number; limitMs: number }, { done: number; failed: number }];
  /** Returns the groups that the host leads. */
  led: [object, { led: number[] }];
  /** Returns the number of replicas that do not hibernate. Only zlayer-groups answers this. */
  awake: [object, { count: number }];
  /** Collects garbage, and returns the retained bytes. */
  memory: [object, { heap: number }];
}
