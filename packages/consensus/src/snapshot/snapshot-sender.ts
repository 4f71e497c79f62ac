/** Streams the newest snapshot to peers that the log can't help any more. */

import { ConsensusError, SnapshotError } from '../base/errors.ts';
import { encodeSnapshotHeader } from '../codec/peer-bytes.ts';
import type { ConsensusConfig } from '../config.ts';
import type { LogIndex, NodeId, Term } from '../core/ids.ts';
import type { Input } from '../core/input.ts';
import type { Message } from '../core/message.ts';
import type { Clock, TimerHandle, Timers } from '../ports/clock.ts';
import { MESSAGE_OVERHEAD_BYTES, type PeerConnection } from '../ports/network.ts';
import type { SnapshotHeader, SnapshotReader, SnapshotStore } from '../ports/snapshot-store.ts';
import type { SnapshotChunk, SnapshotResponse } from '../rpc/methods.ts';
import { callPeer } from '../rpc/methods.ts';
import { streamSnapshot } from './snapshot-stream.ts';

export interface SnapshotSenderParts {
  readonly snapshotStore: SnapshotStore;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly config: Pick<ConsensusConfig, 'snapshotTimeoutMs' | 'snapshotChunkBytes' | 'heartbeatIntervalMs'>;
  readonly connection: (peer: NodeId) => PeerConnection | null;
  /** Makes a snapshot, although there may have been one of the same position. */
  readonly rebuild: () => Promise<unknown>;
  /** The log begins behind this index: a snapshot that ends before it helps nobody. */
  readonly purgedIndex: () => LogIndex;
  /** Nothing may be made of this state. */
  readonly isStateWrong: () => boolean;
  readonly post: (input: Input) => void;
  readonly onFailed: (peer: NodeId, error: unknown) => void;
}

interface Transfer {
  readonly to: NodeId;
  readonly term: Term;
  readonly epoch: number;
  readonly purpose: SnapshotHeader['purpose'];
  readonly controller: AbortController;
}

export class SnapshotSender {
  readonly #parts: SnapshotSenderParts;
  readonly #transfers = new Map<NodeId, AbortController>();
  /** Whose state a peer refused: it has a newer snapshot, and its own log begins only behind that. */
  #refusedStateId: string | null = null;

  constructor(parts: SnapshotSenderParts) {
    this.#parts = parts;
  }

  /** Sends the snapshot that the core requested, and reports the outcome to the core. */
  send(to: NodeId, term: Term, epoch: number): void {
    this.abort(to, 'a newer transfer replaces it');
    this.#start({ to, term, epoch, purpose: 'install', controller: new AbortController() });
  }

  /** Replaces the diverged state of a peer whose log is intact. The core is not involved, so the epoch is unused. */
  sendState(to: NodeId, term: Term): void {
    if (!this.#transfers.has(to)) {
      this.#start({ to, term, epoch: 0, purpose: 'repair', controller: new AbortController() });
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
        this.#parts.onFailed(to, error);
        if (purpose === 'install') {
          this.#parts.post({ type: 'snapshot-send-failed', to, epoch });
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
    if (this.#parts.connection(to) === null) {
      throw new SnapshotError(`there is no line to node ${to}`);
    }
    if (this.#parts.isStateWrong()) {
      throw new SnapshotError('the state of this node is wrong, nobody must get it');
    }
    const reader = await this.#latest(purpose);
    try {
      const message = await this.#stream(transfer, reader);
      if (purpose === 'install') {
        this.#parts.post({ type: 'message', from: to, message, replyId: 0 });
      }
    } catch (error) {
      const isRefusedState = purpose === 'repair' && ConsensusError.is(error) && error.code === 'SNAPSHOT';
      if (isRefusedState) {
        this.#refusedStateId = reader.snapshot.meta.id;
      }
      throw error;
    } finally {
      await reader.close();
    }
  }

  /** A line that broke after it brought something ends nothing: the peer says where to go on. */
  async #stream({ to, term, epoch, purpose, controller }: Transfer, reader: SnapshotReader): Promise<Message> {
    const { signal } = controller;
    const { snapshot } = reader;
    const header = { purpose, offer: { term, epoch, meta: snapshot.meta }, snapshot };
    const progress = this.#watchProgress(to);
    let arrivedBytes = 0;
    const send = async (piece: SnapshotChunk): Promise<SnapshotResponse> => {
      const answer = await this.#ask(to, piece, signal);
      progress.note();
      if (answer.type === 'snapshot-arrived') {
        arrivedBytes = Math.max(arrivedBytes, answer.offsetBytes);
      }
      return answer;
    };
    const chunks = (fromOffset: number): AsyncIterable<Uint8Array> => reader.chunks(fromOffset);
    const maxPieceBytes = (): number => this.#maxPieceBytes(to, header);
    try {
      for (;;) {
        const bytesBefore = arrivedBytes;
        try {
          return await streamSnapshot({ header, chunks, maxPieceBytes, send });
        } catch (error) {
          if (signal.aborted || arrivedBytes === bytesBefore || !isLost(error)) {
            throw error;
          }
          await this.#pause(signal);
        }
      }
    } finally {
      progress.stop();
    }
  }

  async #ask(to: NodeId, piece: SnapshotChunk, signal: AbortSignal): Promise<SnapshotResponse> {
    const { connection, config } = this.#parts;
    const line = connection(to);
    if (line === null) {
      throw new SnapshotError(`there is no line to node ${to} any more`);
    }
    const options = { signal, timeoutMs: config.snapshotTimeoutMs, peerAddr: `node ${to}` };
    return await callPeer(line, 'snapshot', piece, options);
  }

  /** The peer may take less in one message than this node would send. */
  #maxPieceBytes(to: NodeId, header: SnapshotHeader): number {
    const { connection, config } = this.#parts;
    const limitBytes = connection(to)?.maxMessageBytes ?? Number.POSITIVE_INFINITY;
    const roomBytes = limitBytes - encodeSnapshotHeader(header).byteLength - MESSAGE_OVERHEAD_BYTES;
    return Math.max(1, Math.min(config.snapshotChunkBytes, roomBytes));
  }

  /** As long as the core waits after a failure: meanwhile the line may come back. */
  #pause(signal: AbortSignal): Promise<void> {
    const { timers, config } = this.#parts;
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

  async #latest(purpose: Transfer['purpose']): Promise<SnapshotReader> {
    const stored = await this.#usable(purpose);
    if (stored !== null) {
      return stored;
    }
    await this.#parts.rebuild();
    const built = await this.#usable(purpose);
    if (built === null) {
      throw new SnapshotError('there is no snapshot that reaches the log, and none could be built');
    }
    return built;
  }

  /** The stored one may have been found damaged, be older than what the log was purged to, or too old for a peer. */
  async #usable(purpose: Transfer['purpose']): Promise<SnapshotReader | null> {
    const { snapshotStore, purgedIndex } = this.#parts;
    const reader = await snapshotStore.latest();
    if (reader === null) {
      return null;
    }
    const { id, lastLogId } = reader.snapshot.meta;
    const isRefused = purpose === 'repair' && id === this.#refusedStateId;
    if (!isRefused && lastLogId.index >= purgedIndex()) {
      return reader;
    }
    await reader.close();
    return null;
  }

  /** Not the whole transfer is timed but each step of it: a large state takes as long as it takes. */
  #watchProgress(to: NodeId): { note: () => void; stop: () => void } {
    const { clock, timers, config } = this.#parts;
    const timeoutMs = config.snapshotTimeoutMs;
    let lastMs = clock.nowMs();
    let timer: TimerHandle | null = null;
    const look = (): void => {
      const leftMs = lastMs + timeoutMs - clock.nowMs();
      if (leftMs <= 0) {
        this.abort(to, `no progress for ${timeoutMs} ms`);
      } else {
        timer = timers.setTimer(leftMs, look);
      }
    };
    look();
    return {
      note: () => {
        lastMs = clock.nowMs();
      },
      stop: () => timer?.cancel(),
    };
  }
}

/** Did the line fail, rather than one of its ends? */
function isLost(error: unknown): boolean {
  return ConsensusError.is(error) && (error.code === 'UNREACHABLE' || error.code === 'INDETERMINATE');
}
