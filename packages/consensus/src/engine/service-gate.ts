/**
 * Stops the writes and linearizable reads of a node while another cluster may serve the same data, and while a new cluster
 * has yet to activate its request version.
 */

import { type ConsensusError, NotLeaderError, PeerRefusedError } from '../base/errors.ts';
import type { NodeId } from '../core/ids.ts';

export class ServiceGate {
  /** Called with each batch that this node is about to append as the leader. */
  onAppend: ((payload: Uint8Array, count: number) => void) | null = null;
  /** Returns true on the leader of a new cluster that is not at its version yet. Calls wait, as they do during an election. */
  awaitsVersion: () => boolean = () => false;
  readonly #nodeId: NodeId;
  readonly #host: ServiceGate | undefined;
  readonly #listeners = new Set<() => void>();
  #isPaused = false;
  #supersededMessage: string | null = null;

  /** @param host - For a replica, the gate of its host. The replica's gate is closed whenever that one is. */
  constructor(nodeId: NodeId, host?: ServiceGate) {
    this.#nodeId = nodeId;
    this.#host = host;
  }

  /** True while a restored node looks for other clusters. Calls wait, as they do during an election. */
  get isPaused(): boolean {
    return this.#isPaused;
  }

  set isPaused(isPaused: boolean) {
    this.#isPaused = isPaused;
    this.#notify();
  }

  /** Says that another cluster has superseded this one; otherwise `null`. Calls fail with this message. */
  get supersededMessage(): string | null {
    return this.#supersededMessage;
  }

  set supersededMessage(message: string | null) {
    if (message !== this.#supersededMessage) {
      this.#supersededMessage = message;
      this.#notify();
    }
  }

  get isClosed(): boolean {
    return this.isPaused || this.supersededMessage !== null || this.#host?.isClosed === true || this.awaitsVersion();
  }

  get isSuperseded(): boolean {
    return this.supersededMessage !== null || this.#host?.isSuperseded === true;
  }

  /** Returns the error for a call while the gate is closed. After either error, a client tries its other endpoints. */
  error(): ConsensusError {
    const message = this.supersededMessage ?? this.#host?.supersededMessage ?? null;
    if (message !== null) {
      return new PeerRefusedError('superseded', `nothing was applied or read, because ${message}`);
    }
    const reason = this.awaitsVersion()
      ? 'the cluster is new, and serves once all members have activated its request version'
      : 'it was restored, and is looking for other clusters';
    return new NotLeaderError(this.#nodeId, null, null, `${reason}; retry shortly`);
  }

  assertOpen(): void {
    if (this.isClosed) {
      throw this.error();
    }
  }

  noteAppend(payload: Uint8Array, count: number): void {
    this.onAppend?.(payload, count);
    this.#host?.noteAppend(payload, count);
  }

  /** Calls `listener` as soon as `isClosed` may have changed. Returns a function that unsubscribes. */
  onChange(listener: () => void): () => void {
    const leaveHost = this.#host?.onChange(listener);
    this.#listeners.add(listener);
    return () => {
      leaveHost?.();
      this.#listeners.delete(listener);
    };
  }

  #notify(): void {
    for (const listener of this.#listeners) {
      listener();
    }
  }
}
