/** The way of a client's write: wait for the windows, take a number in the session, send, and repeat after `BUSY`. */

import type { Deadline } from '../base/deadline.ts';
import { BusyError } from '../base/errors.ts';
import { isInSession } from '../codec/session-bytes.ts';
import type { RequestNumbers } from '../engine/calls/session.ts';
import { type WriteSlot, WriteWindow, type WriteWindowDeps } from './write-window.ts';

/** A write that must first find room in the client's window. */
export interface ClientWrite {
  readonly payload: Uint8Array;
  /** Numbers the payload once it has room. Waiting writes therefore do not count as pending in their session. */
  readonly numbers: RequestNumbers | undefined;
  /** The window of the write's group, from `WriteSender.newGroupWindow`. */
  readonly groupWindow?: WriteWindow;
}

/** The state of a call, which its attempts update. */
export interface WriteProgress {
  readonly deadline: Deadline;
  /** Aborts with the caller's signal or at the deadline. */
  readonly signal: AbortSignal;
  /** True while a node may have received the request without its response having arrived. */
  readonly isSent: boolean;
}

/** The numbers of a session that are kept for the writes that skip the window. */
const RESERVED_NUMBERS = 256;

export class WriteSender {
  readonly #deps: WriteWindowDeps;
  readonly #window: WriteWindow;

  constructor(deps: Omit<WriteWindowDeps, 'waiting'>) {
    this.#deps = { ...deps, waiting: { bytes: 0 } };
    this.#window = new WriteWindow(this.#deps);
  }

  newGroupWindow(): WriteWindow {
    return new WriteWindow({ ...this.#deps, sendMarker: null });
  }

  /** Calls `send` once there is room, and again after each `BUSY` whose `retryAfterMs` the deadline allows. */
  async send<T>(
    { payload, numbers, groupWindow }: ClientWrite,
    call: WriteProgress,
    send: () => Promise<T>,
  ): Promise<T> {
    const { deadline, signal } = call;
    const bytes = payload.byteLength;
    const windows = groupWindow === undefined ? [this.#window] : [groupWindow, this.#window];
    let refusal: BusyError | null = null;
    for (;;) {
      const isRetry = isInSession(payload);
      const slots: [WriteWindow, WriteSlot][] = [];
      try {
        for (const window of windows) {
          slots.push([window, window.tryEnter(bytes) ?? (await window.wait(deadline, signal, bytes, isRetry))]);
        }
        this.#deps.closed.throwIfAborted();
        if (!isRetry) {
          numbers?.assign(payload, RESERVED_NUMBERS);
        }
        const reply = await send();
        for (const [window, slot] of slots) {
          window.onResponse(slot, deadline);
        }
        return reply;
      } catch (error) {
        for (const [window, slot] of signal.aborted && call.isSent ? slots : []) {
          window.onSilence(slot);
        }
        if (!(error instanceof BusyError) || error.retryAfterMs === null) {
          const hasOnlyWaited = slots.length < windows.length;
          throw hasOnlyWaited ? (refusal ?? error) : error;
        }
        refusal = error;
        (groupWindow ?? this.#window).onRefusal(Math.min(error.retryAfterMs, deadline.timeoutMs));
        // The response may take as long again. A retry that times out would turn a refusal into an unknown outcome.
        if (deadline.remainingMs <= 2 * error.retryAfterMs) {
          throw error;
        }
      } finally {
        for (const [window, slot] of slots) {
          window.leave(slot);
        }
      }
    }
  }
}
