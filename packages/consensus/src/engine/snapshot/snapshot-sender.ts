/** Sends the newest snapshot to peers that need entries which this node has already purged (§7). */

import type { Environment } from '../../base/environment.ts';
import { ConsensusError, SnapshotError } from '../../base/errors.ts';
import type { TimerHandle } from '../../base/ports/clock.ts';
import type { PeerConnection } from '../../base/ports/network.ts';
import type { SnapshotHeader, SnapshotReader, SnapshotStore } from '../../base/ports/snapshot-store.ts';
import type { SnapshotChunk, SnapshotResponse } from '../../codec/rpc/methods.ts';
import { callPeer } from '../../codec/rpc/methods.ts';
import type { LogIndex, NodeId, Term } from '../../core/ids.ts';
import type { Input } from '../../core/input.ts';
import type { Message } from '../../core/message.ts';
import { streamSnapshot } from './snapshot-stream.ts';

export interface SnapshotSenderDeps {
  readonly snapshotStore: SnapshotStore;
  readonly connection: (peer: NodeId) => PeerConnection | null;
  /** Builds a snapshot, even if one was already built at the same index. */
  readonly rebuild: () => Promise<unknown>;
  /**
   * Returns the last purged index. A snapshot that ends before it is useless, because the log does not continue from
   * it.
   */
  readonly purgedIndex: () => LogIndex;
  /** True if this node's state has diverged from the majority's. Its snapshots must not be sent. */
  readonly isStateWrong: () => boolean;
  readonly post: (input: Input) => void;
  readonly onFailed: (peer: NodeId, error: unknown) => void;
}

interface Transfer {
  readonly to: NodeId;
  readonly term: Term;
  readonly epoch: number;
  readonly purpose: SnapshotHeader['purpose'];
  /** The snapshot must cover this index. */
  readonly minIndex?: LogIndex;
  readonly controller: AbortController;
}

export class SnapshotSender {
  readonly #env: Environment;
  readonly #deps: SnapshotSenderDeps;
  readonly #transfers = new Map<NodeId, AbortController>();
  /** The ID of a snapshot that a peer rejected for a repair, usually because the peer's log starts after it. */
  #rejectedRepairId: string | null = null;

  constructor(env: Environment, deps: SnapshotSenderDeps) {
    this.#env = env;
    this.#deps = deps;
  }

  get isSending(): boolean {
    return this.#transfers.size > 0;
  }

  /** Sends the snapshot that the core requested, and reports the outcome to the core. */
  send(to: NodeId, term: Term, epoch: number): void {
    this.abort(to, 'a newer transfer replaces it');
    this.#start({ to, term, epoch, purpose: 'install', controller: new AbortController() });
  }

  /**
   * Replaces the diverged state of a peer whose log is intact. The core is not involved, so the epoch is unused.
   * @param minIndex The snapshot must cover this entry, or the peer would apply the entries again that made it diverge.
   */
  sendState(to: NodeId, term: Term, minIndex: LogIndex): void {
    if (!this.#transfers.has(to)) {
      this.#start({ to, term, epoch: 0, purpose: 'repair', minIndex, controller: new AbortController() });
    }
  }

  abort(to: NodeId, reason: string): void {
    this.#transfers.get(to)?.abort(new SnapshotError(`the snapshot transfer to node ${to} was stopped: ${reason}`));
  }

  abortAll(reason: string): void {
    for (const to of this.#transfers.keys()) {
      this.abort(to, reason);
    }
  }

  #start(transfer: Transfer): void {
    const { to, epoch, purpose, controller } = transfer;
    this.#transfers.set(to, controller);
    this.#transfer(transfer)
      .catch((error: unknown) => {
        // The failure of a transfer that was replaced says nothing about the current one.
        if (this.#transfers.get(to) !== controller) {
          return;
        }
        this.#deps.onFailed(to, error);
        if (purpose === 'install') {
          this.#deps.post({ type: 'snapshot-send-failed', to, epoch });
        }
      })
      .finally(() => {
        if (this.#transfers.get(to) === controller) {
          this.#transfers.delete(to);
        }
      });
  }

  async #transfer(transfer: Transfer): Promise<void> {
    const { to, purpose } = transfer;
    if (this.#deps.connection(to) === null) {
      throw new SnapshotError(`there is no connection to node ${to}`);
    }
    if (this.#deps.isStateWrong()) {
      throw new SnapshotError('the state of this node has diverged, so it cannot be sent to a peer');
    }
    const reader = await this.#latest(transfer);
    try {
      const message = await this.#stream(transfer, reader);
      if (purpose === 'install') {
        this.#deps.post({ type: 'message', from: to, message, replyId: 0 });
      }
    } catch (error) {
      const isRejectedRepair = purpose === 'repair' && ConsensusError.is(error) && error.code === 'SNAPSHOT';
      if (isRejectedRepair) {
        this.#rejectedRepairId = reader.snapshot.meta.id;
      }
      throw error;
    } finally {
      await reader.close();
    }
  }

  /** Retries after a connection failure as long as each attempt makes progress. The peer reports where to resume. */
  async #stream({ to, term, epoch, purpose, controller }: Transfer, reader: SnapshotReader): Promise<Message> {
    const { signal } = controller;
    const { snapshot } = reader;
    const header = { purpose, offer: { term, epoch, meta: snapshot.meta }, snapshot };
    const progress = this.#watchProgress(to);
    let arrivedBytes = 0;
    const send = async (chunk: SnapshotChunk): Promise<SnapshotResponse> => {
      const response = await this.#sendChunk(to, chunk, signal);
      progress.note();
      if (response.type === 'snapshot-arrived') {
        arrivedBytes = Math.max(arrivedBytes, response.offsetBytes);
      }
      return response;
    };
    const chunks = (fromOffset: number): AsyncIterable<Uint8Array> => reader.chunks(fromOffset);
    const maxChunkBytes = this.#env.config.snapshotChunkBytes;
    try {
      for (;;) {
        const bytesBefore = arrivedBytes;
        try {
          return await streamSnapshot({ header, chunks, maxChunkBytes, send });
        } catch (error) {
          if (signal.aborted || arrivedBytes === bytesBefore || !isConnectionFailure(error)) {
            throw error;
          }
          await this.#pause(signal);
        }
      }
    } finally {
      progress.stop();
    }
  }

  async #sendChunk(to: NodeId, chunk: SnapshotChunk, signal: AbortSignal): Promise<SnapshotResponse> {
    const { config } = this.#env;
    const { connection } = this.#deps;
    const peerConnection = connection(to);
    if (peerConnection === null) {
      throw new SnapshotError(`the connection to node ${to} was closed`);
    }
    const options = { signal, timeoutMs: config.snapshotTimeoutMs, peerAddr: `node ${to}` };
    return await callPeer(peerConnection, 'snapshot', chunk, options);
  }

  /** Waits one heartbeat interval for the connection to recover, as the core does after a failed transfer. */
  #pause(signal: AbortSignal): Promise<void> {
    const { timers, config } = this.#env;
    return new Promise((resolve, reject) => {
      const onAbort = (): void => {
        timer.cancel();
        reject(signal.reason);
      };
      const timer = timers.setTimer(config.heartbeatIntervalMs, () => {
        signal.removeEventListener('abort', onAbort);
        resolve();
      });
      signal.addEventListener('abort', onAbort, { once: true });
    });
  }

  async #latest(transfer: Transfer): Promise<SnapshotReader> {
    const stored = await this.#usable(transfer);
    if (stored !== null) {
      return stored;
    }
    await this.#deps.rebuild();
    const built = await this.#usable(transfer);
    if (built === null) {
      throw new SnapshotError('no snapshot covers the purged entries, and none could be built');
    }
    return built;
  }

  /**
   * Returns `null` if the stored snapshot is missing or corrupt, ends before the purged index, or is too old for a
   * repair.
   */
  async #usable({ purpose, minIndex = 0 }: Transfer): Promise<SnapshotReader | null> {
    const { snapshotStore, purgedIndex } = this.#deps;
    const reader = await snapshotStore.latest();
    if (reader === null) {
      return null;
    }
    const { id, lastLogId } = reader.snapshot.meta;
    const isRejected = purpose === 'repair' && id === this.#rejectedRepairId;
    if (!isRejected && lastLogId.index >= Math.max(purgedIndex(), minIndex)) {
      return reader;
    }
    await reader.close();
    return null;
  }

  /**
   * The timeout applies to each response, not to the whole transfer, so that a large snapshot can take as long as it
   * needs.
   */
  #watchProgress(to: NodeId): { note: () => void; stop: () => void } {
    const { clock, timers, config } = this.#env;
    const timeoutMs = config.snapshotTimeoutMs;
    let lastMs = clock.nowMs();
    let timer: TimerHandle | null = null;
    const check = (): void => {
      const leftMs = lastMs + timeoutMs - clock.nowMs();
      if (leftMs <= 0) {
        this.abort(to, `no progress for ${timeoutMs} ms`);
      } else {
        timer = timers.setTimer(leftMs, check);
      }
    };
    check();
    return {
      note: () => {
        lastMs = clock.nowMs();
      },
      stop: () => timer?.cancel(),
    };
  }
}

/** True if the connection failed, as opposed to the sender or the receiver. */
function isConnectionFailure(error: unknown): boolean {
  return ConsensusError.is(error) && (error.code === 'UNREACHABLE' || error.code === 'INDETERMINATE');
}
