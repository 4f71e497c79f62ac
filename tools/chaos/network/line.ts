/** Directed links between nodes, and their impairments. */

/** The ends are zero-based slots. */
export interface Line {
  readonly from: number;
  readonly to: number;
}

export interface LineCondition {
  /** True if nothing is delivered. Neither end is notified. */
  readonly isCut: boolean;
  readonly delayMs: number;
  /** The maximum additional random delay. Bytes stay in order. */
  readonly jitterMs: number;
  /** How often each connection stalls, which simulates retransmission after packet loss. */
  readonly stallsPerMinute: number;
  /** How often each connection is reset. */
  readonly resetsPerMinute: number;
}

export const CLEAR: LineCondition = Object.freeze({
  isCut: false,
  delayMs: 0,
  jitterMs: 0,
  stallsPerMinute: 0,
  resetsPerMinute: 0,
});

/** Returns the worse value of each field. */
function combined(one: LineCondition, other: LineCondition): LineCondition {
  return {
    isCut: one.isCut || other.isCut,
    delayMs: Math.max(one.delayMs, other.delayMs),
    jitterMs: Math.max(one.jitterMs, other.jitterMs),
    stallsPerMinute: Math.max(one.stallsPerMinute, other.stallsPerMinute),
    resetsPerMinute: Math.max(one.resetsPerMinute, other.resetsPerMinute),
  };
}

/** The active impairments. They may overlap. */
export class LineTable {
  readonly #impairments = new Set<{ readonly lines: readonly Line[]; readonly condition: LineCondition }>();

  /** Returns a function that removes the impairment. */
  add(lines: readonly Line[], condition: Partial<LineCondition>): () => void {
    const impairment = { lines, condition: { ...CLEAR, ...condition } };
    this.#impairments.add(impairment);
    return () => this.#impairments.delete(impairment);
  }

  of({ from, to }: Line): LineCondition {
    let condition = CLEAR;
    for (const impairment of this.#impairments) {
      const isMeant = impairment.lines.some((line) => line.from === from && line.to === to);
      if (isMeant) {
        condition = combined(condition, impairment.condition);
      }
    }
    return condition;
  }
}

/** Returns the links between all pairs of these slots, in both directions. */
export function linesAmong(places: readonly number[]): readonly Line[] {
  return places.flatMap((from) => places.flatMap((to) => (from === to ? [] : [{ from, to }])));
}

/** Returns the links between the two groups, in both directions. */
export function linesBetween(these: readonly number[], those: readonly number[]): readonly Line[] {
  return linesFrom(these, those).concat(linesFrom(those, these));
}

export function linesFrom(these: readonly number[], those: readonly number[]): readonly Line[] {
  return these.flatMap((from) => those.flatMap((to) => (from === to ? [] : [{ from, to }])));
}
