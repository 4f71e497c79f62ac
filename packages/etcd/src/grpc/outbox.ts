/**
 * Encodes the responses of one call and writes them in order, even though large responses are encoded asynchronously.
 */
import { isPromise } from 'node:util/types';
import type { Type } from 'protobufjs';
import { type Chunks, encodeInSteps, type Format } from '../wire/encode-in-steps.ts';

export interface OutboxDeps {
  readonly format: Format;
  readonly type: Type;
  write(encoded: Chunks): void;
  /** Ends the call, after a message could not be encoded. */
  fail(error: unknown): void;
}

/** The queue of a call's responses. It is unbounded, so a sender must apply backpressure by awaiting `whenEmpty`. */
export class Outbox {
  readonly #deps: OutboxDeps;
  #last: Promise<void> | null = null;

  constructor(deps: OutboxDeps) {
    this.#deps = deps;
  }

  /** Resolves when all queued messages have been written. Returns `null` if none are queued. */
  get whenEmpty(): Promise<void> | null {
    return this.#last;
  }

  send(message: object): void {
    this.enqueue(() => {
      const { format, type, write } = this.#deps;
      const encoded = encodeInSteps(format, type, message);
      return isPromise(encoded) ? encoded.then(write) : write(encoded);
    });
  }

  /** Runs `action` after the earlier messages are written, and at once if there are none. */
  enqueue(action: () => void | Promise<void>): void {
    const running = this.#last === null ? action() : this.#last.then(action);
    if (running !== undefined) {
      const last = running.catch(this.#deps.fail).then(() => {
        if (this.#last === last) {
          this.#last = null;
        }
      });
      this.#last = last;
    }
  }
}
