/**
 * Chooses the node that a client calls next. It prefers the leader, because other nodes only forward calls to it, and
 * otherwise tries each node in turn. An address that was learned from the cluster may not be reachable from the client,
 * so it gets calls only after it has responded to a probe.
 */
import type { Clock } from '../base/ports/clock.ts';

/** The pause before a node that failed is called again. */
export const BACKOFF_MS = 100;

/** The pause before an address that has not responded is probed again, while calls succeed elsewhere. */
const PROBE_INTERVAL_MS = 2000;

/**
 * For this long after a node was unreachable or isolated, the client prefers the other nodes, which may be electing a
 * leader.
 */
const ELECTION_MS = 3000;

/**
 * Whether an address is known to respond. `silent` means that the address has never responded, or not since its last
 * failure at `sinceMs`.
 */
type Contact = { readonly type: 'responded' | 'probing' } | { readonly type: 'silent'; readonly sinceMs: number };

const RESPONDED: Contact = { type: 'responded' };

export class NodeSelector {
  readonly #clock: Clock;
  readonly #endpoints: readonly string[];
  /** The endpoints and the members' addresses. The address that failed most recently is last. */
  #addresses: string[];
  #preferred: string | null = null;
  /**
   * True if the nodes do not reveal the members' addresses, as on a `clientAddress` listener. The client then calls
   * only its configured endpoints, and ignores the leader's address.
   */
  #keepsToEndpoints = false;
  readonly #backoffUntilMs = new Map<string, number>();
  readonly #contacts = new Map<string, Contact>();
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
    for (const byAddress of [this.#contacts, this.#backoffUntilMs, this.#avoidedUntilMs]) {
      const obsolete = [...byAddress.keys()].filter((address) => !known.has(address));
      for (const address of obsolete) {
        byAddress.delete(address);
      }
    }
    for (const address of known) {
      this.#learn(address);
    }
  }

  /** Returns the addresses to probe now. Report each outcome to `onProbe`. While calls fail, probes are repeated sooner. */
  takeProbes(areCallsFailing: boolean): readonly string[] {
    const pauseMs = areCallsFailing ? BACKOFF_MS : PROBE_INTERVAL_MS;
    const due: string[] = [];
    for (const [address, contact] of this.#contacts) {
      const isDue = contact.type === 'silent' && this.#clock.nowMs() - contact.sinceMs >= pauseMs;
      if (!isDue) {
        continue;
      }
      // While calls are failing, their retries already try the configured endpoints, so those need no probe.
      const isTriedByCalls = areCallsFailing && this.#endpoints.includes(address);
      if (!isTriedByCalls) {
        this.#contacts.set(address, { type: 'probing' });
        due.push(address);
      }
    }
    return due;
  }

  /** Records the outcome of a probe or of any other handshake. */
  onProbe(address: string, hasResponded: boolean): void {
    this.#contacts.set(address, hasResponded ? RESPONDED : { type: 'silent', sinceMs: this.#clock.nowMs() });
  }

  /** True if the last call or probe of the address got a response. */
  hasResponded(address: string): boolean {
    return this.#contacts.get(address)?.type === 'responded';
  }

  /** Returns the node to call, and how long to wait before calling it. */
  next(): { readonly address: string; readonly inMs: number } {
    const nowMs = this.#clock.nowMs();
    const backoffMs = (address: string): number => Math.max(0, (this.#backoffUntilMs.get(address) ?? 0) - nowMs);
    if (this.#preferred !== null && backoffMs(this.#preferred) === 0) {
      return { address: this.#preferred, inMs: 0 };
    }
    const dueInMs = (address: string): number => Math.max(backoffMs(address), this.#avoidedForMs(address));
    const usable = this.#addresses.filter((address) => this.#endpoints.includes(address) || this.#isReachable(address));
    let [best = ''] = usable;
    for (const address of usable) {
      if (dueInMs(address) < dueInMs(best)) {
        best = address;
      }
    }
    return { address: best, inMs: backoffMs(best) };
  }

  /** Records a response. `leader` is the leader's address, if that is another node. */
  onResponse(address: string, leader: string | null): void {
    this.#contacts.set(address, RESPONDED);
    this.#learnLeader(leader);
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
      this.#contacts.set(address, { type: 'silent', sinceMs: nowMs });
      this.#avoidedUntilMs.set(address, nowMs + ELECTION_MS);
    }
    this.demote(address);
    this.#learnLeader(leader);
    const isUsable = leader !== null && leader !== address && this.#isReachable(leader);
    this.#preferred = isUsable && this.#avoidedForMs(leader) === 0 ? leader : null;
  }

  /**
   * Records that a node could not learn the outcome of a call, and avoids that node for a while. It may be an isolated
   * leader, which would block the next call for another election timeout. The node is no longer avoided once a response
   * names it as the leader.
   */
  onIndeterminate(address: string): void {
    this.#avoidedUntilMs.set(address, this.#clock.nowMs() + ELECTION_MS);
    this.demote(address);
  }

  /**
   * Moves an address to the end of the list. If that node is the leader and was merely slow, the next response names it
   * as the leader, and calls return to it.
   */
  demote(address: string): void {
    this.#addresses = [...this.#addresses.filter((other) => other !== address), address];
    if (this.#preferred === address) {
      this.#preferred = null;
    }
  }

  /** Demotes the node that the next call would go to. */
  demoteNext(): void {
    this.demote(this.next().address);
  }

  #learnLeader(leader: string | null): void {
    if (leader !== null && !this.#keepsToEndpoints) {
      this.#learn(leader);
    }
  }

  #learn(address: string): void {
    if (!this.#contacts.has(address)) {
      this.#contacts.set(address, { type: 'silent', sinceMs: Number.NEGATIVE_INFINITY });
    }
  }

  #avoidedForMs(address: string): number {
    return Math.max(0, (this.#avoidedUntilMs.get(address) ?? 0) - this.#clock.nowMs());
  }

  #isReachable(address: string): boolean {
    return !this.#keepsToEndpoints && this.hasResponded(address);
  }
}
