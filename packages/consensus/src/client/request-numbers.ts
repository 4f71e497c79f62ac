/** The numbers of the requests of a registered client session, and which of them still want an answer. */

import { BusyError } from '../base/errors.ts';
import { putSessionHeader, UNACKNOWLEDGED_MAX } from '../codec/session-bytes.ts';

export class RequestNumbers {
  readonly #sessionId: number;
  #last = 0;
  #acknowledgedUpTo = 0;
  /** Numbers above `#acknowledgedUpTo` that were answered out of order. */
  readonly #answered = new Set<number>();

  constructor(sessionId: number) {
    this.#sessionId = sessionId;
  }

  /** Numbers a new request. @throws BusyError when it is too far ahead of the oldest unanswered one */
  take(): number {
    if (this.#last - this.#acknowledgedUpTo >= UNACKNOWLEDGED_MAX) {
      const message = `${UNACKNOWLEDGED_MAX} requests of this session wait for the answer to the oldest of them; retry later`;
      throw new BusyError('session', message);
    }
    this.#last += 1;
    return this.#last;
  }

  /** Puts the number before a request; see `encodeForSession`. */
  put(bytes: Uint8Array, number: number): void {
    putSessionHeader(bytes, this.#sessionId, number, this.#acknowledgedUpTo);
  }

  /** The caller no longer wants an answer. Once the cluster learns that, it will never apply the request. */
  end(number: number): void {
    if (number !== this.#acknowledgedUpTo + 1) {
      this.#answered.add(number);
      return;
    }
    this.#acknowledgedUpTo = number;
    while (this.#answered.size > 0 && this.#answered.delete(this.#acknowledgedUpTo + 1)) {
      this.#acknowledgedUpTo += 1;
    }
  }
}
