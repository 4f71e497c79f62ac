/** Publishes what a lease read (thesis §6.4.1) must know, for readers that cannot ask the core because they run on another thread. */

import type { LogIndex } from '../core/ids.ts';
import type { RaftCore } from '../core/raft.ts';
import type { ApplyQueue } from './apply/apply-queue.ts';
import type { ServiceGate } from './service-gate.ts';

/**
 * Until the monotonic time `untilMs`, a state that includes `commitIndex` has every acknowledged write. `untilMs` is
 * `-Infinity` while the node has no lease, or would refuse a lease read. Each call replaces the previous one.
 */
export type ReadLeaseListener = (untilMs: number, commitIndex: LogIndex) => void;

export interface LeasePublisherDeps {
  readonly core: Pick<RaftCore, 'leaseUntilMs' | 'commitIndex' | 'term'>;
  readonly applyQueue: Pick<ApplyQueue, 'applied' | 'isFenced'>;
  readonly gate: ServiceGate;
  /** Returns `undefined` if nobody reads by the lease. */
  readonly listener: () => ReadLeaseListener | undefined;
}

export class LeasePublisher {
  readonly #deps: LeasePublisherDeps;
  #stopListening: (() => void) | null = null;
  #isClosed = false;

  constructor(deps: LeasePublisherDeps) {
    this.#deps = deps;
  }

  /** Must be called after the lease or the commit index may have changed, before anything tells another node of that. */
  publish(): void {
    const { core, applyQueue, gate, listener } = this.#deps;
    const onLease = listener();
    if (onLease === undefined) {
      return;
    }
    // Until an entry of this term is applied, the state machine may yet find that its stored state contradicts the log.
    const hasUsableState = applyQueue.applied.term === core.term && !applyQueue.isFenced;
    if (this.#isClosed || gate.isClosed || !hasUsableState) {
      onLease(Number.NEGATIVE_INFINITY, core.commitIndex);
      return;
    }
    this.#stopListening ??= gate.onChange(() => this.publish());
    onLease(core.leaseUntilMs(), core.commitIndex);
  }

  /** Withdraws the lease for good. */
  close(): void {
    this.#isClosed = true;
    this.#stopListening?.();
    this.publish();
  }
}
