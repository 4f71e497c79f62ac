/**
 * The schedule of a workload whose script decides when a fault strikes, such as during the fourth call of a restore. The
 * schedule says which fault, if any, occurs at each visit to a point of the script.
 */
import type { ScheduleItem, ScriptedItem } from './fault-item.ts';

export class ScriptedFaults {
  /** The faults that have occurred. Running them as a schedule repeats the run. */
  readonly items: ScriptedItem[] = [];
  readonly #given: readonly ScheduleItem[] | undefined;
  readonly #nowMs: () => number;
  readonly #visits = new Map<string, number>();

  constructor(given: readonly ScheduleItem[] | undefined, nowMs: () => number) {
    this.#given = given;
    this.#nowMs = nowMs;
  }

  /**
   * Returns the fault to inject now: `drawn`, unless a schedule was given. The script makes its draws in either case, so
   * that its later draws stay the same.
   *
   * @param drawn - Plain data, or `null` for no fault.
   */
  at<Fault>(point: string, drawn: Fault | null): Fault | null {
    const visit = (this.#visits.get(point) ?? 0) + 1;
    this.#visits.set(point, visit);
    const given = this.#given
      ?.flatMap(({ action }) => (action.type === 'scripted' ? [action] : []))
      .find((action) => action.point === point && action.visit === visit);
    // Safe: a run has recorded the fault at this point.
    const fault = this.#given === undefined ? drawn : ((given?.fault ?? null) as Fault | null);
    if (fault !== null) {
      const action = { type: 'scripted', point, visit, fault } as const;
      this.items.push({ id: this.items.length + 1, atMs: this.#nowMs(), action });
    }
    return fault;
  }

  /** Like `at`, for a fault without parameters. */
  occurs(point: string, isDrawn: boolean): boolean {
    return this.at(point, isDrawn || null) !== null;
  }
}
