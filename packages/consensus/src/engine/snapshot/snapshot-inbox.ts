/**
 * Serializes incoming snapshot chunks: one transfer at a time, and its chunks in order of arrival. The response is
 * `snapshot-arrived` with the number of bytes stored, or `snapshot-settled` with the transfer's final result.
 */

import { BusyError, SnapshotError } from '../../base/errors.ts';
import type { Timers } from '../../base/ports/clock.ts';
import type { SnapshotHeader } from '../../base/ports/snapshot-store.ts';
import type { SnapshotChunk, SnapshotResponse } from '../../codec/rpc/methods.ts';
import type { NodeId } from '../../core/ids.ts';
import type { Message } from '../../core/message.ts';

/** The destination of one snapshot's bytes. */
export interface SnapshotSink {
  /** The number of bytes that an earlier attempt has already stored. */
  readonly offsetBytes: number;
  write(bytes: Uint8Array): Promise<void>;
  /** Verifies and installs the complete snapshot, and resolves with the response for the sender. */
  finish(): Promise<Message>;
  /** Retains the bytes received so far for another attempt. Has no effect once `finish` has been called. */
  abort(): Promise<void>;
}

/** Either a sink for the snapshot, or the response to a leader that need not send it. */
export type SnapshotReception =
  { readonly accept: true; readonly sink: SnapshotSink } | { readonly accept: false; readonly response: Message };

export interface SnapshotInboxDeps {
  readonly timers: Timers;
  readonly receive: (from: NodeId, header: SnapshotHeader) => Promise<SnapshotReception>;
}

/** An offer that this node does not need, with the response to its sender. */
interface Declined {
  readonly type: 'declined';
  readonly response: Message;
}

interface Incoming {
  readonly type: 'accepted';
  readonly from: NodeId;
  readonly header: SnapshotHeader;
  readonly sink: SnapshotSink;
  offsetBytes: number;
  /** The result of `sink.finish`; `null` until all bytes have arrived. */
  outcome: Promise<Message> | null;
}

/**
 * The maximum number of queued chunks. It exceeds what the old and the new leader have in flight during a leader
 * change.
 */
const WAITING_MAX = 16;

/** The maximum total size of the queued chunks. A single chunk may exceed it. */
const WAITING_BYTES_MAX = 32 * 1024 * 1024;

export class SnapshotInbox {
  readonly #deps: SnapshotInboxDeps;
  #incoming: Incoming | null = null;
  /** Resolves when all queued chunks have been processed. */
  #tail: Promise<unknown> = Promise.resolve();
  #waiting = 0;
  #waitingBytes = 0;
  #isStopped = false;

  constructor(deps: SnapshotInboxDeps) {
    this.#deps = deps;
  }

  /** True while a chunk is being processed. */
  get isBusy(): boolean {
    return this.#waiting > 0;
  }

  async take(from: NodeId, chunk: SnapshotChunk, timeoutMs: number): Promise<SnapshotResponse> {
    const { byteLength } = chunk.bytes;
    const hasQueuedBytes = this.#waitingBytes > 0;
    const exceedsBytesMax = hasQueuedBytes && this.#waitingBytes + byteLength > WAITING_BYTES_MAX;
    if (this.#waiting === WAITING_MAX || exceedsBytesMax) {
      const what = `${this.#waiting} snapshot chunks (${this.#waitingBytes} bytes) are waiting to be written`;
      throw new BusyError('snapshot-chunks', `${what}; retry later`);
    }
    this.#waiting += 1;
    this.#waitingBytes += byteLength;
    const taken = this.#tail.then(() => this.#process(from, chunk));
    this.#tail = taken.catch(() => undefined);
    try {
      const incoming = await taken;
      if (incoming.type === 'declined') {
        return { type: 'snapshot-settled', message: incoming.response };
      }
      const arrived = { type: 'snapshot-arrived', offsetBytes: incoming.offsetBytes } as const;
      // The sender aborts after `timeoutMs` without a response, so a long installation must respond before it has
      // finished.
      return incoming.outcome === null ? arrived : await this.#awaitOutcome(arrived, incoming.outcome, timeoutMs / 2);
    } finally {
      this.#waiting -= 1;
      this.#waitingBytes -= byteLength;
    }
  }

  /**
   * Waits for the chunk in progress, rejects the queued and later ones, and aborts a transfer that is still streaming. The
   * store can then be closed. An installation continues.
   */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#tail;
    await this.#incoming?.sink.abort();
  }

  /**
   * Processes one chunk, or ignores it if its offset is unexpected. The response tells the sender which offset is
   * expected. An empty chunk asks for that offset, and starts the installation once all bytes have arrived.
   */
  async #process(from: NodeId, { header, offsetBytes, bytes }: SnapshotChunk): Promise<Incoming | Declined> {
    if (this.#isStopped) {
      throw new SnapshotError('this node is stopping');
    }
    let incoming: Incoming | Declined | null = this.#find(from, header);
    incoming ??= await this.#begin(from, header);
    if (incoming.type === 'declined' || incoming.outcome !== null) {
      return incoming;
    }
    if (bytes.byteLength === 0) {
      if (incoming.offsetBytes === header.snapshot.sizeBytes) {
        this.#finish(incoming);
      }
    } else if (offsetBytes === incoming.offsetBytes) {
      await this.#write(incoming, bytes);
    }
    return incoming;
  }

  #find(from: NodeId, { purpose, offer: { term, epoch, meta } }: SnapshotHeader): Incoming | null {
    const incoming = this.#incoming;
    if (incoming === null || incoming.from !== from || incoming.header.purpose !== purpose) {
      return null;
    }
    const { offer } = incoming.header;
    const isSameOffer = offer.term === term && offer.epoch === epoch && offer.meta.id === meta.id;
    return isSameOffer ? incoming : null;
  }

  async #begin(from: NodeId, header: SnapshotHeader): Promise<Incoming | Declined> {
    // Abort an unfinished transfer first. The new transfer may be the same snapshot from another sender, and two
    // writers would interleave its bytes.
    if (this.#incoming !== null && this.#incoming.outcome === null) {
      await this.#drop(this.#incoming);
    }
    const reception = await this.#deps.receive(from, header);
    if (!reception.accept) {
      return { type: 'declined', response: reception.response };
    }
    const { sink } = reception;
    this.#incoming = { type: 'accepted', from, header, sink, offsetBytes: sink.offsetBytes, outcome: null };
    return this.#incoming;
  }

  async #write(incoming: Incoming, bytes: Uint8Array): Promise<void> {
    try {
      await incoming.sink.write(bytes);
      incoming.offsetBytes += bytes.byteLength;
    } catch (error) {
      await this.#drop(incoming);
      throw error;
    }
  }

  #finish(incoming: Incoming): void {
    const forget = (): void => {
      if (this.#incoming === incoming) {
        this.#incoming = null;
      }
    };
    incoming.outcome = incoming.sink.finish();
    incoming.outcome.then(forget, forget);
  }

  async #drop(incoming: Incoming): Promise<void> {
    this.#incoming = null;
    await incoming.sink.abort();
  }

  /** Resolves with the result of the installation, or with `arrived` if it takes longer than `afterMs`. */
  #awaitOutcome(arrived: SnapshotResponse, outcome: Promise<Message>, afterMs: number): Promise<SnapshotResponse> {
    return new Promise((resolve, reject) => {
      const timer = this.#deps.timers.setTimer(afterMs, () => resolve(arrived));
      outcome.then((message) => resolve({ type: 'snapshot-settled', message }), reject).finally(() => timer.cancel());
    });
  }
}
