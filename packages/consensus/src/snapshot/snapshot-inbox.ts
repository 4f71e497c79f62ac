/** Takes the pieces of a snapshot: one snapshot at a time, and its pieces one after the other, as they came. */

import { BusyError } from '../base/errors.ts';
import type { NodeId } from '../core/ids.ts';
import type { Message } from '../core/message.ts';
import type { Timers } from '../ports/clock.ts';
import type { SnapshotHeader } from '../ports/snapshot-store.ts';
import type { SnapshotChunk, SnapshotResponse } from '../rpc/methods.ts';

/** Where the bytes of one snapshot go. */
export interface SnapshotSink {
  /** How many are there from an earlier attempt. */
  readonly offsetBytes: number;
  write(bytes: Uint8Array): Promise<void>;
  /** All bytes are here: verifies, installs, and resolves with the answer for the sender. */
  finish(): Promise<Message>;
  /** What arrived is kept for another attempt. Safe after `finish`, which goes on. */
  abort(): Promise<void>;
}

/** Where the bytes of a snapshot go, or the answer for a leader that need not send them. */
export type SnapshotReception =
  | { readonly accept: true; readonly sink: SnapshotSink }
  | { readonly accept: false; readonly response: Message };

export interface SnapshotInboxParts {
  readonly timers: Timers;
  readonly receive: (from: NodeId, header: SnapshotHeader) => Promise<SnapshotReception>;
}

interface Incoming {
  readonly from: NodeId;
  readonly header: SnapshotHeader;
  readonly sink: SnapshotSink;
  offsetBytes: number;
  /** Once all bytes are here. */
  outcome: Promise<Message> | null;
}

/** More than a sender has under way, even if a new leader takes over from the one before. */
const WAITING_MAX = 16;

/** What they may have together; a single one may be larger. */
const WAITING_BYTES_MAX = 32 * 1024 * 1024;

export class SnapshotInbox {
  readonly #parts: SnapshotInboxParts;
  #incoming: Incoming | null = null;
  /** Ends when everything that came before is taken. */
  #tail: Promise<unknown> = Promise.resolve();
  #waiting = 0;
  #waitingBytes = 0;

  constructor(parts: SnapshotInboxParts) {
    this.#parts = parts;
  }

  async take(from: NodeId, piece: SnapshotChunk, timeoutMs: number): Promise<SnapshotResponse> {
    const { byteLength } = piece.bytes;
    const isFull = this.#waitingBytes > 0 && this.#waitingBytes + byteLength > WAITING_BYTES_MAX;
    if (this.#waiting === WAITING_MAX || isFull) {
      const what = `${this.#waiting} pieces of snapshots (${this.#waitingBytes} bytes) wait to be written`;
      throw new BusyError('snapshot pieces', `${what}; retry later`);
    }
    this.#waiting += 1;
    this.#waitingBytes += byteLength;
    const taken = this.#tail.then(() => this.#take(from, piece));
    this.#tail = taken.catch(() => undefined);
    try {
      const incoming = await taken;
      if ('type' in incoming) {
        return { type: 'snapshot-settled', message: incoming };
      }
      const arrived = { type: 'snapshot-arrived', offsetBytes: incoming.offsetBytes } as const;
      // A sender that hears nothing for so long as `timeoutMs` gives up.
      return incoming.outcome === null ? arrived : await this.#outcomeOr(arrived, incoming.outcome, timeoutMs / 2);
    } finally {
      this.#waiting -= 1;
      this.#waitingBytes -= byteLength;
    }
  }

  /** Closes what is being written; an installation goes on. */
  async stop(): Promise<void> {
    await this.#incoming?.sink.abort();
  }

  /** A piece that is not the next one changes nothing: the answer says which one is. */
  async #take(from: NodeId, { header, offsetBytes, bytes }: SnapshotChunk): Promise<Incoming | Message> {
    const incoming = this.#find(from, header) ?? (await this.#begin(from, header));
    if ('type' in incoming || incoming.outcome !== null) {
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
    const { offer } = this.#incoming?.header ?? {};
    const isSame = offer?.term === term && offer.epoch === epoch && offer.meta.id === meta.id;
    return isSame && this.#incoming?.from === from && this.#incoming.header.purpose === purpose ? this.#incoming : null;
  }

  async #begin(from: NodeId, header: SnapshotHeader): Promise<Incoming | Message> {
    // It may be the same snapshot on another way: two writers would mix its bytes.
    if (this.#incoming?.outcome === null) {
      await this.#drop(this.#incoming);
    }
    const reception = await this.#parts.receive(from, header);
    if (!reception.accept) {
      return reception.response;
    }
    const { sink } = reception;
    this.#incoming = { from, header, sink, offsetBytes: sink.offsetBytes, outcome: null };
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

  #outcomeOr(arrived: SnapshotResponse, outcome: Promise<Message>, afterMs: number): Promise<SnapshotResponse> {
    return new Promise((resolve, reject) => {
      const timer = this.#parts.timers.setTimer(afterMs, () => resolve(arrived));
      outcome.then((message) => resolve({ type: 'snapshot-settled', message }), reject).finally(() => timer.cancel());
    });
  }
}
