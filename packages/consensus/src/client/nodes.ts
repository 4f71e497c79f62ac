/** Chooses which node to ask: the leader, since others only forward to it, or the next one after a failure. */
import type { Clock } from '../ports/clock.ts';

/** The pause before a failed node is asked again. */
const REST_MS = 100;

/** The pause before retrying a leader that only other nodes can reach. */
const UNREACHABLE_MS = 10_000;

/** A silent node is avoided for this long, so that the others can elect a leader. */
const ELECTION_MS = 3000;

export class Nodes {
  readonly #clock: Clock;
  readonly #endpoints: readonly string[];
  /** Ordered with the most recent failure last. */
  #addresses: string[];
  #preferred: string | null = null;
  /** Set when a node did not answer, or knew no leader. */
  readonly #restsUntilMs = new Map<string, number>();
  readonly #unreachableUntilMs = new Map<string, number>();

  constructor(clock: Clock, endpoints: readonly string[]) {
    this.#clock = clock;
    this.#endpoints = endpoints;
    this.#addresses = [...endpoints];
  }

  get addresses(): readonly string[] {
    return this.#addresses;
  }

  /** The members, as one of them knows them. The endpoints stay: they may be the only ones that can be reached. */
  learn(members: readonly string[]): void {
    const known = new Set([...this.#endpoints, ...members]);
    const added = [...known].filter((address) => !this.#addresses.includes(address));
    this.#addresses = [...this.#addresses.filter((address) => known.has(address)), ...added];
  }

  /** Whom to ask now, and how long to wait before that, in ms. */
  next(): { readonly address: string; readonly inMs: number } {
    const nowMs = this.#clock.nowMs();
    const restOf = (address: string): number => Math.max(0, (this.#restsUntilMs.get(address) ?? 0) - nowMs);
    if (this.#preferred !== null && restOf(this.#preferred) === 0) {
      return { address: this.#preferred, inMs: 0 };
    }
    const dueInMs = (address: string): number => {
      const unreachableMs = (this.#unreachableUntilMs.get(address) ?? 0) - UNREACHABLE_MS + ELECTION_MS - nowMs;
      return Math.max(restOf(address), unreachableMs);
    };
    let [best = ''] = this.#addresses;
    for (const address of this.#addresses) {
      best = dueInMs(address) < dueInMs(best) ? address : best;
    }
    return { address: best, inMs: restOf(best) };
  }

  /** The node answered. `leader` is the leader's address, if that is another node. */
  onAnswer(address: string, leader: string | null): void {
    this.#preferred = leader !== null && this.#canBeReached(leader) ? leader : address;
  }

  /** The node failed. `leader` is the address that it named instead. */
  onFailure(address: string, { isUnreachable, leader }: { isUnreachable: boolean; leader: string | null }): void {
    const nowMs = this.#clock.nowMs();
    this.#restsUntilMs.set(address, nowMs + REST_MS);
    if (isUnreachable) {
      this.#unreachableUntilMs.set(address, nowMs + UNREACHABLE_MS);
    }
    this.passOver(address);
    this.#preferred = leader !== null && leader !== address && this.#canBeReached(leader) ? leader : null;
  }

  /** Others are asked first. It may only be slow: if it leads, the first that answers names it, and it is asked again. */
  passOver(address: string): void {
    this.#addresses = [...this.#addresses.filter((other) => other !== address), address];
    this.#preferred = this.#preferred === address ? null : this.#preferred;
  }

  #canBeReached(address: string): boolean {
    return (this.#unreachableUntilMs.get(address) ?? 0) <= this.#clock.nowMs();
  }
}
