/**
 * A line to one peer that comes back by itself:
 *
 * ```text
 *   idle ──send──> connecting ──> open ──lost──> resting ──(the pause is over)──> idle, or connecting if messages wait
 *                      └──────failed──────────────^
 * ```
 *
 * It connects when there is something to say. While it connects, messages wait; while it rests, small ones wait for the
 * next try and large ones are lost, as are all of them when the try fails.
 */

import { abortable } from '../../base/abort.ts';
import { ConsensusError, type PeerRefusedError, UnreachableError } from '../../base/errors.ts';
import { encodeMessage } from '../../codec/message-bytes.ts';
import { FRAME_HEADER_BYTES, frameBytes } from '../../codec/peer-frame.ts';
import type { Message } from '../../core/message.ts';
import type { TimerHandle } from '../../ports/clock.ts';
import type { PeerConnection, PeerRequest, PeerResponse } from '../../ports/network.ts';
import { ClientStream } from './client-stream.ts';
import { laneOf } from './frame-writer.ts';
import { type LineParts, openStream } from './open-stream.ts';
import { toUnreachable } from './reach-error.ts';

export class HttpConnection implements PeerConnection {
  /** What the peer said when it was last connected. */
  maxMessageBytes: number | null = null;
  readonly #line: LineParts;
  readonly #onClose: () => void;
  readonly #closing = new AbortController();
  /** At most one of these three is set: the line is connecting, open or resting. */
  #opening: Promise<void> | null = null;
  #stream: ClientStream | null = null;
  #pause: TimerHandle | null = null;
  /** These messages wait for a stream. */
  readonly #waiting: Message[] = [];
  #waitingBytes = 0;
  /** How many tries have failed since the peer last answered. */
  #failures = 0;
  #lastError: Error;
  #isReportScheduled = false;

  constructor(line: LineParts, onClose: () => void) {
    this.#line = line;
    this.#onClose = onClose;
    this.#lastError = new UnreachableError(line.peer.addr, 'it was never connected');
  }

  send(message: Message): boolean {
    if (this.#stream !== null) {
      return this.#stream.send(message);
    }
    if (this.#isClosed) {
      return false;
    }
    if (this.#pause !== null && (laneOf(message) === 'large' || isFinal(this.#lastError))) {
      this.#reportLoss();
      return true;
    }
    const bytes = frameBytes(encodeMessage(message));
    if (this.#waitingBytes > 0 && this.#waitingBytes + bytes > this.#line.config.maxQueueBytes) {
      return false;
    }
    this.#waiting.push(message);
    this.#waitingBytes += bytes;
    void this.#open();
    return true;
  }

  request(request: PeerRequest, { signal }: { readonly signal: AbortSignal }): Promise<PeerResponse> {
    if (signal.aborted) {
      return Promise.reject(signal.reason);
    }
    return this.#stream?.request(request, signal) ?? this.#requestOnceOpen(request, signal);
  }

  close(): void {
    if (this.#isClosed) {
      return;
    }
    this.#lastError = new UnreachableError(this.#line.peer.addr, 'the connection was closed on this side');
    this.#closing.abort(this.#lastError);
    this.#pause?.cancel();
    this.#takeWaiting();
    this.#stream?.close(this.#lastError);
    this.#stream = null;
    this.#onClose();
  }

  get #isClosed(): boolean {
    return this.#closing.signal.aborted;
  }

  /** Fails at once while the line rests. */
  async #requestOnceOpen(request: PeerRequest, signal: AbortSignal): Promise<PeerResponse> {
    await abortable(this.#open(), signal).catch(() => undefined);
    if (signal.aborted) {
      // The caller must not take the request for under way.
      throw new UnreachableError(this.#line.peer.addr, 'the caller left before anything was sent', signal.reason);
    }
    if (this.#stream === null) {
      throw this.#lastError;
    }
    return await this.#stream.request(request, signal);
  }

  /** Begins a try, if one may be made now. Resolves when it is over, however it ended. */
  async #open(): Promise<void> {
    if (!this.#isClosed && this.#pause === null) {
      this.#opening ??= this.#connect();
      await this.#opening;
    }
  }

  async #connect(): Promise<void> {
    try {
      const opened = await openStream(this.#line, this.#closing.signal);
      const stream = new ClientStream(this.#line, opened, (error) => this.#rest(error));
      if (this.#isClosed) {
        stream.close(this.#lastError);
        return;
      }
      this.#opening = null;
      this.#stream = stream;
      this.maxMessageBytes = opened.maxSendBytes - FRAME_HEADER_BYTES;
      // What was reported before is over: the same refusal would be news again.
      this.#lastError = new UnreachableError(this.#line.peer.addr, 'the connection was lost');
      for (const message of this.#takeWaiting()) {
        stream.send(message);
      }
    } catch (cause) {
      const error = toUnreachable(this.#line.peer.addr, cause);
      this.#stream?.close(error);
      this.#rest(error);
    }
  }

  /** Leaves the peer alone for a while. */
  #rest(error: Error): void {
    if (this.#isClosed) {
      return;
    }
    const { config, events } = this.#line;
    const isRepeated = isRefusal(error) && error.message === this.#lastError.message;
    if (this.#stream?.hasAnswered === true) {
      this.#failures = 0;
    }
    this.#opening = null;
    this.#stream = null;
    this.#lastError = error;
    this.#takeWaiting();
    this.#pause = config.timers.setTimer(isFinal(error) ? config.refusedRetryMs : this.#backOffMs(), () => {
      this.#pause = null;
      if (this.#waiting.length > 0) {
        void this.#open();
      }
    });
    if (!isRepeated) {
      events.onUnreachable(error);
    }
  }

  /** Each pause is twice as long. Half of it is random, so that nodes that lost the same peer do not return together. */
  #backOffMs(): number {
    const { backoffMinMs, backoffMaxMs, random } = this.#line.config;
    const fullMs = Math.min(backoffMaxMs, backoffMinMs * 2 ** this.#failures);
    this.#failures += 1;
    return fullMs * (0.5 + 0.5 * random.next());
  }

  #takeWaiting(): readonly Message[] {
    this.#waitingBytes = 0;
    return this.#waiting.splice(0);
  }

  /** Reports once for all messages of a turn, and not at all after a refusal, which was reported. */
  #reportLoss(): void {
    if (this.#isReportScheduled || isRefusal(this.#lastError)) {
      return;
    }
    this.#isReportScheduled = true;
    queueMicrotask(() => {
      this.#isReportScheduled = false;
      if (!this.#isClosed) {
        this.#line.events.onUnreachable(this.#lastError);
      }
    });
  }
}

/** Does one of the two not want to talk to the other? Once that is said, it is no news. */
function isRefusal(error: Error): boolean {
  return ConsensusError.is(error) && (error.code === 'UNAUTHENTICATED' || error.code === 'PEER_REFUSED');
}

/**
 * Whether trying again soon is pointless: only a person can change the answer. That an address leads to another node
 * changes by itself, say when a name still had the address of a machine that is gone.
 */
function isFinal(error: Error): boolean {
  // A cast: only a `PeerRefusedError` has a reason, also one from another copy of this package.
  return isRefusal(error) && (error as PeerRefusedError).reason !== 'node';
}
