/** What a scenario is: a group of figures that are measured in a process of their own. */
import type { Figure } from './figure.ts';

export interface ScenarioSettings {
  /** How often each figure is measured. */
  readonly repeats: number;
  /** Measure less, to see that everything runs: the figures are not worth comparing. */
  readonly isQuick: boolean;
  /** Levels of load to measure; empty for all that the scenario has. */
  readonly inFlight: readonly number[];
  /** Parts of the names of the cases to measure; empty for all. */
  readonly cases: readonly string[];
  /** How long a load lasts; `null` leaves that to the scenario. */
  readonly seconds: number | null;
  /** Measure other Raft systems, too. */
  readonly hasPeers: boolean;
}

export interface Scenario {
  /** As on the command line; the name of its file. */
  readonly name: string;
  /** What is measured, on what, and where the load comes from. */
  readonly title: string;
  /** Yields each figure as soon as it is measured, so that a later failure loses none. */
  measure(settings: ScenarioSettings): AsyncIterable<Figure>;
}

/** What the process of a scenario does. It tells each `Figure` unasked. */
export type ScenarioCommands = {
  readonly measure: { readonly params: ScenarioSettings & { readonly name: string }; readonly result: null };
};
