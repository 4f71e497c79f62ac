/** Linearizable reads: a position confirmed by the leader, then a wait until it is applied here. */

import { SerialMap } from '../base/serial-map.ts';
import type { Effect } from '../core/effect.ts';
import type { LogId, LogIndex, NodeId } from '../core/ids.ts';
import type { Input, ReadPolicy } from '../core/input.ts';
import { type CallKind, type Calls, IndexWaiters, type PendingOptions } from './calls.ts';
import { rejectionError } from './rejection-error.ts';

/** A position from which on reading is linearizable. */
export interface ReadPosition {
  readonly readLogId: LogId;
  /** For a lease read: the answer is only good until this monotonic time. `null` for a read index. */
  readonly leaseUntilMs: number | null;
}

export interface ReadsParts {
  readonly nodeId: NodeId;
  readonly calls: Calls;
  readonly post: (input: Input) => void;
  /** Reads may see the state as it is after this entry; `null` while others are being applied. */
  readonly readableIndex: () => LogIndex | null;
}

const POSITION: CallKind = Object.freeze({ what: 'confirming the leadership', countedAs: 'read' });
const APPLIED: CallKind = Object.freeze({ what: 'applying the log up to the read position' });
const READABLE: CallKind = Object.freeze({ ...APPLIED, countedAs: 'read' });

export class Reads {
  readonly #parts: ReadsParts;
  /** The calls that wait for an index to be applied. */
  readonly #waiting: IndexWaiters;
  /** The calls behind each question to the core, by the id of the first. */
  readonly #asked = new SerialMap<number[]>();
  /** Those behind a question for a read index that the core has not seen yet. */
  #gathered: number[] | null = null;

  constructor(parts: ReadsParts) {
    this.#parts = parts;
    this.#waiting = new IndexWaiters(parts.calls);
  }

  /** Asks this node, as leader, for a read position. */
  position(policy: ReadPolicy, options: PendingOptions): Promise<ReadPosition> {
    return this.#parts.calls.wait(POSITION, options, ({ id }) => this.#ask(id, policy));
  }

  /** The same for a peer that follows this node. What it confirms by asking holds for its own reads only. */
  positionFor(peer: NodeId, options: PendingOptions): Promise<ReadPosition> {
    return this.#parts.calls.wait(POSITION, options, ({ id }) => {
      this.#asked.set(id, [id]);
      this.#parts.post({ type: 'read', id, policy: 'read-index', requestedBy: peer });
    });
  }

  /** To be called before the core is stepped: a read that comes later must not rely on a round that began before it. */
  onTurn(): void {
    this.#gathered = null;
  }

  /**
   * Resolves when the state machine holds everything up to `index`, and nothing of an entry that is still being applied.
   * It stays like that for this turn of the event loop. An index of 0 is any state that is whole.
   */
  async whenApplied(index: LogIndex, options: PendingOptions): Promise<void> {
    if (!this.hasApplied(index)) {
      await this.#waiting.wait(APPLIED, index, options);
    }
  }

  /**
   * As `whenApplied`, for a read: any number may come to a node that is behind.
   * @throws BusyError when too many wait already
   */
  async whenReadable(index: LogIndex, options: PendingOptions): Promise<void> {
    if (!this.hasApplied(index)) {
      await this.#waiting.wait(READABLE, index, options);
    }
  }

  /** Is nothing being applied at this moment? */
  get isConsistent(): boolean {
    return this.#parts.readableIndex() !== null;
  }

  /** For a view of the state: `null` when nothing is being applied. Also resolves when the node stops. */
  whenConsistent(): Promise<void> | null {
    if (this.isConsistent) {
      return null;
    }
    return this.whenApplied(0, { timeoutMs: Number.MAX_SAFE_INTEGER }).catch(() => undefined);
  }

  onApplied(appliedIndex: LogIndex): void {
    this.#waiting.advance(appliedIndex);
  }

  onGranted({ id, readLogId, leaseUntilMs }: Extract<Effect, { type: 'read-granted' }>): void {
    const position = { readLogId, leaseUntilMs };
    for (const each of this.#asked.take(id) ?? []) {
      this.#parts.calls.resolve(each, position);
    }
  }

  onRefused({ id, rejection }: Extract<Effect, { type: 'read-rejected' }>): void {
    const error = rejectionError(rejection, this.#parts.nodeId);
    for (const each of this.#asked.take(id) ?? []) {
      this.#parts.calls.reject(each, error);
    }
  }

  #ask(id: number, policy: ReadPolicy): void {
    if (policy === 'read-index' && this.#gathered !== null) {
      this.#gathered.push(id);
      return;
    }
    const ids = [id];
    this.#gathered = policy === 'read-index' ? ids : this.#gathered;
    this.#asked.set(id, ids);
    this.#parts.post({ type: 'read', id, policy });
  }

  /** Would `whenApplied` resolve at once? */
  hasApplied(index: LogIndex): boolean {
    const readableIndex = this.#parts.readableIndex();
    return readableIndex !== null && readableIndex >= index;
  }
}
