/** Chooses the node that a client calls next: the leader if known, since others only relay to it, or else each in turn. */
import type { Clock } from '../../base/ports/clock.ts';

/** The pause before a node that failed is called again. */
export const BACKOFF_MS = 100;

/** For this long after a node was unreachable, the client ignores hints that it is the leader and uses a relay. */
const UNREACHABLE_MS = 10_000;

/** For this long after a node was unreachable or isolated, the client prefers the others, which may be electing a leader. */
const ELECTION_MS = 3000;

export class NodeSelector {
  readonly #clock: Clock;
  readonly #endpoints: readonly string[];
  /** Ordered with the most recent failure last. */
  #addresses: string[];
  #preferred: string | null = null;
  /** True if the nodes withhold their addresses, as at a `clientAddress`. The leader's is then not for this client. */
  #keepsToEndpoints = false;
  readonly #backoffUntilMs = new Map<string, number>();
  readonly #unreachableUntilMs = new Map<string, number>();
  readonly #avoidedUntilMs = new Map<string, number>();

  constructor(clock: Clock, endpoints: readonly string[]) {
    this.#clock = clock;
    this.#endpoints = endpoints;
    this.#addresses = [...endpoints];
  }

  get addresses(): readonly string[] {
    return this.#addresses;
  }

  /** Replaces the known members. The configured endpoints remain, since they may be the only reachable addresses. */
  setMembers(members: readonly string[]): void {
    this.#keepsToEndpoints = members.length === 0;
    const known = new Set([...this.#endpoints, ...members]);
    const added = [...known].filter((address) => !this.#addresses.includes(address));
    this.#addresses = [...this.#addresses.filter((address) => known.has(address)), ...added];
  }

  /** Returns the node to call, and how long to wait before calling it. */
  next(): { readonly address: string; readonly inMs: number } {
    const nowMs = this.#clock.nowMs();
    const backoffMs = (address: string): number => Math.max(0, (this.#backoffUntilMs.get(address) ?? 0) - nowMs);
    if (this.#preferred !== null && backoffMs(this.#preferred) === 0) {
      return { address: this.#preferred, inMs: 0 };
    }
    const dueInMs = (address: string): number => Math.max(backoffMs(address), this.#avoidedForMs(address));
    let [best = ''] = this.#addresses;
    for (const address of this.#addresses) {
      best = dueInMs(address) < dueInMs(best) ? address : best;
    }
    return { address: best, inMs: backoffMs(best) };
  }

  /** Records a response. `leader` is the leader's address, if that is another node. */
  onResponse(address: string, leader: string | null): void {
    this.#preferred = leader !== null && this.#isReachable(leader) ? leader : address;
    if (this.#isReachable(this.#preferred)) {
      this.#avoidedUntilMs.delete(this.#preferred);
    }
  }

  /** Records a failure. `leader` is the address that the node suggested instead. */
  onFailure(address: string, { isUnreachable, leader }: { isUnreachable: boolean; leader: string | null }): void {
    const nowMs = this.#clock.nowMs();
    this.#backoffUntilMs.set(address, nowMs + BACKOFF_MS);
    if (isUnreachable) {
      this.#unreachableUntilMs.set(address, nowMs + UNREACHABLE_MS);
      this.#avoidedUntilMs.set(address, nowMs + ELECTION_MS);
    }
    this.demote(address);
    const isUsable = leader !== null && leader !== address && this.#isReachable(leader);
    this.#preferred = isUsable && this.#avoidedForMs(leader) === 0 ? leader : null;
  }

  /**
   * Records that a node could not learn the outcome of a call. It may be an isolated leader, which would hold the next
   * call for another election timeout while the others elect its successor. A response that names it as the leader
   * ends the avoidance.
   */
  onIndeterminate(address: string): void {
    this.#avoidedUntilMs.set(address, this.#clock.nowMs() + ELECTION_MS);
    this.demote(address);
  }

  /** Tries the other nodes first. If this one is merely a slow leader, the next response leads back to it. */
  demote(address: string): void {
    this.#addresses = [...this.#addresses.filter((other) => other !== address), address];
    this.#preferred = this.#preferred === address ? null : this.#preferred;
  }

  /** Demotes the node that the next call would go to. */
  demoteNext(): void {
    this.demote(this.next().address);
  }

  #avoidedForMs(address: string): number {
    return Math.max(0, (this.#avoidedUntilMs.get(address) ?? 0) - this.#clock.nowMs());
  }

  #isReachable(address: string): boolean {
    return !this.#keepsToEndpoints && (this.#unreachableUntilMs.get(address) ?? 0) <= this.#clock.nowMs();
  }
}
