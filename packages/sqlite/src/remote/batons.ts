/**
 * Keeps streams between their requests. A baton is a random 128-bit handle to a stream in this node's memory. It is
 * valid for one request, by the caller that received it, so a repeated request cannot run twice in a transaction.
 */
import { BusyError } from 'zlayer-consensus';
import type { Identity } from 'zlayer-consensus/toolkit';
import { after } from '../system/pause.ts';
import { randomId } from '../system/random-id.ts';
import { RemoteError } from './protocol.ts';
import type { Backend } from './session.ts';
import { Stream } from './stream.ts';

/** How long a stream without a transaction is kept. It blocks nobody, and connection pools keep such streams. */
const IDLE_STREAM_MS = 300_000;

interface Waiting {
  readonly stream: Stream;
  readonly owner: Identity;
  readonly cancelTimer: () => void;
}

export class Batons {
  readonly #backend: Backend;
  /** By baton, oldest first. */
  readonly #waiting = new Map<string, Waiting>();
  /** The number of streams that have been taken and not returned. */
  #activeCount = 0;
  #isClosed = false;

  constructor(backend: Backend) {
    this.#backend = backend;
  }

  /**
   * Returns the stream of a baton, or a new one for null. The caller must pass it to `keep`.
   * @throws RemoteError (`STREAM_EXPIRED`); BusyError if no stream can be opened
   */
  take(baton: string | null, caller: Identity): Stream {
    const stream = baton === null ? this.#open() : this.#resume(baton, caller);
    this.#activeCount += 1;
    return stream;
  }

  /** Returns the baton for the stream's next request, or null if the stream is closed. */
  keep(stream: Stream, owner: Identity): string | null {
    this.#activeCount -= 1;
    if (stream.isClosed || this.#isClosed) {
      stream.close();
      return null;
    }
    const baton = randomId(16);
    const idleMs = stream.hasTransaction ? this.#backend.config.idleLimitMs : IDLE_STREAM_MS;
    this.#waiting.set(baton, { stream, owner, cancelTimer: after(idleMs, () => this.#remove(baton)?.close()) });
    return baton;
  }

  close(): void {
    this.#isClosed = true;
    for (const baton of this.#waiting.keys()) {
      this.#remove(baton)?.close();
    }
  }

  #open(): Stream {
    const { streamsMax } = this.#backend.config;
    if (this.#activeCount + this.#waiting.size >= streamsMax) {
      // Some clients never close their streams.
      const [oldest] = [...this.#waiting].find(([, { stream }]) => !stream.hasTransaction) ?? [];
      if (oldest === undefined) {
        throw new BusyError('transactions', `overloaded: ${streamsMax} streams are in use (streamsMax); retry later`);
      }
      this.#remove(oldest)?.close();
    }
    return new Stream(this.#backend);
  }

  #resume(baton: string, { name, role }: Identity): Stream {
    const owner = this.#waiting.get(baton)?.owner;
    const stream = owner?.name === name && owner.role === role ? this.#remove(baton) : undefined;
    if (stream === undefined) {
      throw new RemoteError(
        'STREAM_EXPIRED',
        'the stream has expired, or the baton is not valid for this node and caller; the request was not run. A ' +
          `transaction is rolled back after ${this.#backend.config.idleLimitMs} ms without a request (idleLimitMs)`,
      );
    }
    return stream;
  }

  #remove(baton: string): Stream | undefined {
    const waiting = this.#waiting.get(baton);
    this.#waiting.delete(baton);
    waiting?.cancelTimer();
    return waiting?.stream;
  }
}
