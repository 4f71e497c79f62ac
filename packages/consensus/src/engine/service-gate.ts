/** Stops the writes and linearizable reads of a node while another cluster may serve the same data. */

import { type ConsensusError, NotLeaderError, PeerRefusedError } from '../base/errors.ts';
import type { NodeId } from '../core/ids.ts';

export class ServiceGate {
  /** True while a restored node looks for other clusters. Calls wait, as they do during an election. */
  isPaused = false;
  /** Says that another cluster has superseded this one; otherwise `null`. Calls fail with this message. */
  supersededMessage: string | null = null;
  /** Called with each batch that this node is about to append as the leader. */
  onAppend: ((payload: Uint8Array, count: number) => void) | null = null;
  readonly #nodeId: NodeId;
  readonly #host: ServiceGate | undefined;

  /** @param host - For a replica, the gate of its host. The replica's gate is closed whenever that one is. */
  constructor(nodeId: NodeId, host?: ServiceGate) {
    this.#nodeId = nodeId;
    this.#host = host;
  }

  get isClosed(): boolean {
    return this.isPaused || this.supersededMessage !== null || this.#host?.isClosed === true;
  }

  get isSuperseded(): boolean {
    return this.supersededMessage !== null || this.#host?.isSuperseded === true;
  }

  /** Returns the error for a call while the gate is closed. After either error, a client tries its other endpoints. */
  error(): ConsensusError {
    const message = this.supersededMessage ?? this.#host?.supersededMessage ?? null;
    return message === null
      ? new NotLeaderError(
          this.#nodeId,
          null,
          null,
          'it was restored, and is looking for other clusters; retry shortly',
        )
      : new PeerRefusedError('superseded', `nothing was applied or read, because ${message}`);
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
}
