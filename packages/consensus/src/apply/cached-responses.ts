/**
 * The responses to the requests of a session, by their numbers. These lie close together: at most `UNACKNOWLEDGED_MAX` follow
 * the last one that is not wanted any more. So each has a place in a ring, which costs a fraction of a `Map`.
 */
import type { Answer } from './session-responses.ts';

const NOTHING = Symbol('nothing');

/** More are given back when none is in use: a caller that once had so many requests under way may never have them again. */
const IDLE_PLACES_MAX = 1024;

export class KeptAnswers {
  /** A power of two of them, or none. */
  #places: (Answer | typeof NOTHING)[] = [];
  #acknowledgedUpTo: number;
  #newest: number;

  constructor(acknowledgedUpTo: number) {
    this.#acknowledgedUpTo = acknowledgedUpTo;
    this.#newest = acknowledgedUpTo;
  }

  /** The caller has the answers up to this one, or wants none any more. None of them is here. */
  get acknowledgedUpTo(): number {
    return this.#acknowledgedUpTo;
  }

  /** No request with a greater number was ever applied. */
  get newest(): number {
    return this.#newest;
  }

  has(number: number): boolean {
    return this.#at(number) !== NOTHING;
  }

  /** `undefined` may also be an answer. */
  get(number: number): Answer {
    const answer = this.#at(number);
    return answer === NOTHING ? undefined : answer;
  }

  /** `number` is greater than `acknowledgedUpTo`. */
  set(number: number, answer: Answer): void {
    const distance = number - this.#acknowledgedUpTo;
    if (distance > this.#places.length) {
      this.#grow(distance);
    }
    this.#places[number & (this.#places.length - 1)] = answer;
    this.#newest = Math.max(this.#newest, number);
  }

  /** Moves `acknowledgedUpTo` on, and gives `onDropped` what was there. */
  answerUpTo(number: number, onDropped: (number: number, answer: Answer) => void): void {
    const last = Math.min(number, this.#newest);
    for (let dropped = this.#acknowledgedUpTo + 1; dropped <= last; dropped += 1) {
      const place = dropped & (this.#places.length - 1);
      const answer = this.#places[place];
      if (answer !== NOTHING) {
        this.#places[place] = NOTHING;
        onDropped(dropped, answer);
      }
    }
    this.#acknowledgedUpTo = Math.max(this.#acknowledgedUpTo, number);
    this.#newest = Math.max(this.#newest, number);
    if (this.#places.length > IDLE_PLACES_MAX && this.#newest === this.#acknowledgedUpTo) {
      this.#places = [];
    }
  }

  /** By their numbers, the oldest first. */
  *[Symbol.iterator](): Generator<readonly [number, Answer], void> {
    for (let number = this.#acknowledgedUpTo + 1; number <= this.#newest; number += 1) {
      const answer = this.#at(number);
      if (answer !== NOTHING) {
        yield [number, answer];
      }
    }
  }

  copy(): KeptAnswers {
    const copy = new KeptAnswers(this.#acknowledgedUpTo);
    copy.#places = [...this.#places];
    copy.#newest = this.#newest;
    return copy;
  }

  #at(number: number): Answer | typeof NOTHING {
    const isInside = number > this.#acknowledgedUpTo && number <= this.#newest;
    return isInside ? this.#places[number & (this.#places.length - 1)] : NOTHING;
  }

  #grow(size: number): void {
    const kept = [...this];
    this.#places = new Array(2 ** Math.ceil(Math.log2(Math.max(4, size)))).fill(NOTHING);
    for (const [number, answer] of kept) {
      this.#places[number & (this.#places.length - 1)] = answer;
    }
  }
}
