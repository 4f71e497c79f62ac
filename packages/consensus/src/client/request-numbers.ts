/** The numbers of the requests of a registered client session, and which of them still want an answer. */
import { putSessionHead, UNANSWERED_MAX } from '../apply/session-bytes.ts';
import { BusyError } from '../base/errors.ts';

export class RequestNumbers {
  readonly #sessionId: number;
  #last = 0;
  #answeredUpTo = 0;
  /** Numbers above `#answeredUpTo` that were answered out of order. */
  readonly #answered = new Set<number>();

  constructor(sessionId: number) {
    this.#sessionId = sessionId;
  }

  /** Numbers a new request. @throws BusyError when it is too far ahead of the oldest unanswered one */
  take(): number {
    if (this.#last - this.#answeredUpTo >= UNANSWERED_MAX) {
      const message = `${UNANSWERED_MAX} requests of this session wait for the answer to the oldest of them; retry later`;
      throw new BusyError('session', message);
    }
    this.#last += 1;
    return this.#last;
  }

  /** Puts the number before a request; see `encodeForSession`. */
  put(bytes: Uint8Array, number: number): void {
    putSessionHead(bytes, this.#sessionId, number, this.#answeredUpTo);
  }

  /** The caller no longer wants an answer. Once the cluster learns that, it will never apply the request. */
  end(number: number): void {
    if (number !== this.#answeredUpTo + 1) {
      this.#answered.add(number);
      return;
    }
    this.#answeredUpTo = number;
    while (this.#answered.size > 0 && this.#answered.delete(this.#answeredUpTo + 1)) {
      this.#answeredUpTo += 1;
    }
  }
}
