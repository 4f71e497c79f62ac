/** Encodes the responses of one call and writes them in order, although a large one takes several steps. */
import { isPromise } from 'node:util/types';
import type { Type } from 'protobufjs';
import { encodeInSteps, type Format } from '../wire/encode-in-steps.ts';

export interface OutboxDeps<Encoded> {
  readonly format: Format<Encoded>;
  readonly type: Type;
  write(encoded: Encoded): void;
  /** Ends the call, after a message could not be encoded. */
  fail(error: unknown): void;
}

/** The queue has no limit of its own: a sender waits for `whenEmpty` as it waits for a full socket. */
export class Outbox<Encoded> {
  readonly #deps: OutboxDeps<Encoded>;
  #last: Promise<void> | null = null;

  constructor(deps: OutboxDeps<Encoded>) {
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
        this.#last = this.#last === last ? null : this.#last;
      });
      this.#last = last;
    }
  }
}
