/** One direction of the connection between two nodes, with its latency and faults. */
import type { NodeId } from 'zlayer-consensus';
import type { SeededRandom } from '../../seeded-random.ts';

/** Faults of a simulated link. An omitted field means no fault of that kind. */
export interface LinkCondition {
  /** If true, every message is dropped. */
  readonly isCut?: boolean;
  /** Fraction of messages that are lost, from 0 to 1. */
  readonly lossRate?: number;
  /** Fraction of messages that are delivered twice, from 0 to 1. */
  readonly duplicateRate?: number;
  /** Fraction of messages that are delayed so that later ones can overtake them. */
  readonly reorderRate?: number;
  /** The range of extra latency. */
  readonly delayMinMs?: number;
  readonly delayMaxMs?: number;
}

/** A condition and the links to which it applies. */
export interface LinkRule {
  readonly applies: (from: NodeId, to: NodeId) => boolean;
  readonly condition: LinkCondition;
}

/** Messages are ordered only within their lane, so small messages can overtake large ones. */
export type Lane = 'small' | 'large';

/** Tail latency: for this fraction of messages, the random part of the latency is multiplied by `TAIL_FACTOR`. */
const TAIL_RATE = 0.01;
const TAIL_FACTOR = 10;

/** The factor by which a reordered message is slower. */
const REORDER_FACTOR = 8;

export class Link {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly #random: SeededRandom;
  readonly #usual: { readonly minMs: number; readonly maxMs: number };
  /** The latest arrival time in each lane. Later messages arrive no earlier. */
  readonly #lastMs = { small: 0, large: 0 };
  isCut = false;
  lossRate = 0;
  duplicateRate = 0;
  #reorderRate = 0;
  #delayMinMs = 0;
  #delayMaxMs = 0;

  constructor(ends: { readonly from: NodeId; readonly to: NodeId }, random: SeededRandom, maxMs: number) {
    this.from = ends.from;
    this.to = ends.to;
    this.#random = random;
    const fastestMs = random.between(0.05, maxMs);
    this.#usual = { minMs: fastestMs, maxMs: fastestMs + random.between(0.05, maxMs) };
  }

  /** Applies the matching rules. If several set the same field, the worst value wins. */
  update(rules: Iterable<LinkRule>): void {
    this.isCut = false;
    this.lossRate = 0;
    this.duplicateRate = 0;
    this.#reorderRate = 0;
    this.#delayMinMs = 0;
    this.#delayMaxMs = 0;
    for (const { applies, condition } of rules) {
      if (applies(this.from, this.to)) {
        this.#applyCondition(condition);
      }
    }
  }

  isLost(): boolean {
    return this.lossRate > 0 && this.#random.chance(this.lossRate);
  }

  isDuplicated(): boolean {
    return this.duplicateRate > 0 && this.#random.chance(this.duplicateRate);
  }

  /** Draws the arrival time of a message that is sent now. */
  arrivalMs(nowMs: number, lane: Lane): number {
    const random = this.#random;
    const delayMs = this.#delayMs();
    if (this.#reorderRate > 0 && random.chance(this.#reorderRate)) {
      return nowMs + delayMs * REORDER_FACTOR;
    }
    const arrivalMs = Math.max(this.#lastMs[lane], nowMs + delayMs);
    this.#lastMs[lane] = arrivalMs;
    return arrivalMs;
  }

  #delayMs(): number {
    const random = this.#random;
    const { minMs, maxMs } = this.#usual;
    const share = random.next();
    // Squaring makes most messages fast.
    const tailFactor = random.chance(TAIL_RATE) ? TAIL_FACTOR : 1;
    const usualMs = minMs + (maxMs - minMs) * share * share * tailFactor;
    const extraMs = this.#delayMaxMs > 0 ? random.between(this.#delayMinMs, this.#delayMaxMs) : 0;
    return usualMs + extraMs;
  }

  #applyCondition(condition: LinkCondition): void {
    this.isCut ||= condition.isCut === true;
    this.lossRate = Math.max(this.lossRate, condition.lossRate ?? 0);
    this.duplicateRate = Math.max(this.duplicateRate, condition.duplicateRate ?? 0);
    this.#reorderRate = Math.max(this.#reorderRate, condition.reorderRate ?? 0);
    this.#delayMinMs = Math.max(this.#delayMinMs, condition.delayMinMs ?? 0);
    this.#delayMaxMs = Math.max(this.#delayMaxMs, condition.delayMaxMs ?? 0);
  }
}
