/** Directed links between nodes, and their impairments. */

/** The ends are zero-based slots. */
export interface Link {
  readonly from: number;
  readonly to: number;
}

export interface LinkCondition {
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

export const CLEAR: LinkCondition = Object.freeze({
  isCut: false,
  delayMs: 0,
  jitterMs: 0,
  stallsPerMinute: 0,
  resetsPerMinute: 0,
});

/** Returns the worse value of each field. */
function combined(one: LinkCondition, other: LinkCondition): LinkCondition {
  return {
    isCut: one.isCut || other.isCut,
    delayMs: Math.max(one.delayMs, other.delayMs),
    jitterMs: Math.max(one.jitterMs, other.jitterMs),
    stallsPerMinute: Math.max(one.stallsPerMinute, other.stallsPerMinute),
    resetsPerMinute: Math.max(one.resetsPerMinute, other.resetsPerMinute),
  };
}

/** The active impairments. They may overlap. */
export class LinkTable {
  readonly #impairments = new Set<{ readonly links: readonly Link[]; readonly condition: LinkCondition }>();

  /** Returns a function that removes the impairment. */
  add(links: readonly Link[], condition: Partial<LinkCondition>): () => void {
    const impairment = { links, condition: { ...CLEAR, ...condition } };
    this.#impairments.add(impairment);
    return () => this.#impairments.delete(impairment);
  }

  of({ from, to }: Link): LinkCondition {
    let condition = CLEAR;
    for (const impairment of this.#impairments) {
      const matches = impairment.links.some((link) => link.from === from && link.to === to);
      if (matches) {
        condition = combined(condition, impairment.condition);
      }
    }
    return condition;
  }
}

/** Returns the links between all pairs of these slots, in both directions. */
export function linksAmong(slots: readonly number[]): readonly Link[] {
  return slots.flatMap((from) => slots.flatMap((to) => (from === to ? [] : [{ from, to }])));
}

/** Returns the links between the two groups, in both directions. */
export function linksBetween(these: readonly number[], those: readonly number[]): readonly Link[] {
  return linksFrom(these, those).concat(linksFrom(those, these));
}

export function linksFrom(these: readonly number[], those: readonly number[]): readonly Link[] {
  return these.flatMap((from) => those.flatMap((to) => (from === to ? [] : [{ from, to }])));
}
