/**
 * Counts what happens during a run, like FoundationDB's code probes and TigerBeetle's marks. The names are declared in
 * advance, so that a situation that is never reached is reported with a count of zero.
 */

export type Counts = Readonly<Record<string, number>>;

export class Tally<Name extends string> {
  readonly #counts: Map<Name, number>;

  constructor(names: readonly Name[]) {
    this.#counts = new Map(names.map((name) => [name, 0]));
  }

  get counts(): Counts {
    return Object.fromEntries(this.#counts);
  }

  /** Counts one occurrence, unless `condition` is false. */
  count(name: Name, condition: boolean = true): void {
    if (condition) {
      this.#counts.set(name, (this.#counts.get(name) ?? 0) + 1);
    }
  }
}
