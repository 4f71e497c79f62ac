/** Linearizable reads (thesis §6.4): obtain a read index from the leader, then wait until this node has applied it. */

import type { TimeLimit } from '../../base/deadline.ts';
import type { Effect } from '../../core/effect.ts';
import type { LogId, LogIndex, NodeId } from '../../core/ids.ts';
import type { Input, ReadPolicy } from '../../core/input.ts';
import type { ServiceGate } from '../service-gate.ts';
import { type CallKind, type Calls, IndexWaiters } from './calls.ts';
import { rejectionError } from './rejection-error.ts';
import { SerialMap } from './serial-map.ts';

/** A read is linearizable once the state includes `readLogId`. */
export interface ReadPosition {
  readonly readLogId: LogId;
  /** For a lease read, the monotonic time at which the lease expires; `null` for a ReadIndex read. */
  readonly leaseUntilMs: number | null;
}

export interface ReadsDeps {
  readonly nodeId: NodeId;
  readonly calls: Calls;
  readonly gate: ServiceGate;
  readonly post: (input: Input) => void;
  /** Returns the applied index that reads may observe, or `null` during a call of `apply`. */
  readonly readableIndex: () => LogIndex | null;
}

const WAIT_FOR_POSITION: CallKind = Object.freeze({ what: 'confirming the leadership', countedAs: 'read' });
const WAIT_FOR_APPLY: CallKind = Object.freeze({ what: 'applying the log up to the read position' });
const COUNTED_WAIT_FOR_APPLY: CallKind = Object.freeze({ ...WAIT_FOR_APPLY, countedAs: 'read' });

export class Reads {
  readonly #deps: ReadsDeps;
  readonly #waiting: IndexWaiters;
  /** The calls that share each read input to the core, by the ID of the first call. */
  readonly #batches = new SerialMap<number[]>();
  /** The calls of a ReadIndex input that the core has not received yet. New reads join this batch. */
  #openBatch: number[] | null = null;

  constructor(deps: ReadsDeps) {
    this.#deps = deps;
    this.#waiting = new IndexWaiters(deps.calls);
  }

  /** Obtains a read position from this node's core, which must be the leader. */
  position(policy: ReadPolicy, options: TimeLimit): Promise<ReadPosition> {
    return this.#deps.calls.wait(WAIT_FOR_POSITION, options, ({ id }) => this.#submit(id, policy));
  }

  /**
   * Obtains a read position for a follower, whose request counts as its confirmation of the leadership. Other reads
   * cannot share the position: after sending the request, the follower may help elect a new leader, which commits a
   * write. A read that begins on this node after that write would miss it.
   */
  positionFor(peer: NodeId, options: TimeLimit): Promise<ReadPosition> {
    return this.#deps.calls.wait(WAIT_FOR_POSITION, options, ({ id }) => {
      this.#batches.set(id, [id]);
      this.#deps.post({ type: 'read', id, policy: 'read-index', requestedBy: peer });
    });
  }

  /**
   * Closes the open batch. Must be called before the core processes its queued inputs, which starts a heartbeat round.
   * If the followers answer that round and then elect a new leader, a read that joined later could miss its writes.
   */
  closeBatch(): void {
    this.#openBatch = null;
  }

  /**
   * Resolves when the state machine has applied all entries up to `index` and `apply` is not in progress. That remains
   * true for the current iteration of the event loop. With an index of 0, any consistent state will do.
   */
  async whenApplied(index: LogIndex, options: TimeLimit): Promise<void> {
    if (!this.hasApplied(index)) {
      await this.#waiting.wait(WAIT_FOR_APPLY, index, options);
    }
  }

  /**
   * Like `whenApplied`, but counts as a pending read, so that reads cannot pile up on a lagging node.
   * @throws BusyError if `maxPendingReads` is reached
   */
  async whenReadable(index: LogIndex, options: TimeLimit): Promise<void> {
    if (!this.hasApplied(index)) {
      await this.#waiting.wait(COUNTED_WAIT_FOR_APPLY, index, options);
    }
  }

  /** True unless a call of `apply` is in progress. */
  get isConsistent(): boolean {
    return this.#deps.readableIndex() !== null;
  }

  onApplied(appliedIndex: LogIndex): void {
    this.#waiting.advance(appliedIndex);
  }

  onGranted({ id, readLogId, leaseUntilMs }: Extract<Effect, { type: 'read-granted' }>): void {
    const { calls, gate } = this.#deps;
    const position = { readLogId, leaseUntilMs };
    const error = gate.isClosed ? gate.error() : null;
    const callIds = this.#batches.take(id) ?? [];
    for (const callId of callIds) {
      if (error === null) {
        calls.resolve(callId, position);
      } else {
        calls.reject(callId, error);
      }
    }
  }

  onRefused({ id, rejection }: Extract<Effect, { type: 'read-rejected' }>): void {
    const error = rejectionError(rejection, this.#deps.nodeId);
    const callIds = this.#batches.take(id) ?? [];
    for (const callId of callIds) {
      this.#deps.calls.reject(callId, error);
    }
  }

  #submit(id: number, policy: ReadPolicy): void {
    if (policy === 'read-index' && this.#openBatch !== null) {
      this.#openBatch.push(id);
      return;
    }
    const ids = [id];
    if (policy === 'read-index') {
      this.#openBatch = ids;
    }
    this.#batches.set(id, ids);
    this.#deps.post({ type: 'read', id, policy });
  }

  /** True if `whenApplied` would resolve immediately. */
  hasApplied(index: LogIndex): boolean {
    const readableIndex = this.#deps.readableIndex();
    return readableIndex !== null && readableIndex >= index;
  }
}
