/**
 * A line to one peer that comes back by itself:
 *
 * ```text
 *   idle ──send──> connecting ──> open ──lost──> resting ──(backoff is over)──> connecting
 *                      └──────failed──────────────^
 * ```
 *
 * It connects when there is something to say. While it connects, messages wait; while it rests, small ones wait for the
 * next try and large ones are lost, as are all of them when the try fails.
 */
import { encodeMessage } from '../../codec/message-bytes.ts';
import { frameBytes } from '../../codec/peer-frame.ts';
import type { Message } from '../../core/message.ts';
import type { PeerRefusedError } from '../../errors.ts';
import { ConsensusError, UnreachableError } from '../../errors.ts';
import type { TimerHandle } from '../../ports/clock.ts';
import type { PeerConnection, PeerRequest, PeerResponse } from '../../ports/network.ts';
import { abortable } from './abortable.ts';
import { Backoff } from './backoff.ts';
import { ClientStream } from './client-stream.ts';
import { laneOf } from './frame-writer.ts';
import type { LineParts } from './open-stream.ts';
import { openStream } from './open-stream.ts';
import { toUnreachable } from './reach-error.ts';

export interface HttpConnectionOptions extends LineParts {
  readonly onClose: () => void;
}

export class HttpConnection implements PeerConnection {
  /** What the peer said when it was last connected. */
  maxMessageBytes: number | null = null;
  readonly #options: HttpConnectionOptions;
  readonly #backoff: Backoff;
  readonly #closing = new AbortController();
  #stream: ClientStream | null = null;
  /** Settles when a try is over, however it ended. */
  #opening: Promise<void> | null = null;
  /** Messages that wait for a stream. */
  #waiting: Message[] = [];
  #waitingBytes = 0;
  #retryTimer: TimerHandle | null = null;
  #lastError: Error;
  #isReportScheduled = false;

  constructor(options: HttpConnectionOptions) {
    this.#options = options;
    this.#backoff = new Backoff(options.config);
    this.#lastError = this.#unreachable('it was never connected');
  }

  send(message: Message): boolean {
    if (this.#isClosed) {
      return false;
    }
    if (this.#stream !== null) {
      return this.#stream.send(message);
    }
    const isLost = this.#isResting && (laneOf(message) === 'large' || isFinal(this.#lastError));
    if (!isLost) {
      return this.#wait(message);
    }
    this.#reportLoss();
    return true;
  }

  request(request: PeerRequest, { signal }: { readonly signal: AbortSignal }): Promise<PeerResponse> {
    if (signal.aborted) {
      return Promise.reject(signal.reason);
    }
    return this.#stream === null
      ? this.#opened(signal).then((stream) => stream.request(request, signal))
      : this.#stream.request(request, signal);
  }

  close(): void {
    if (this.#isClosed) {
      return;
    }
    this.#lastError = this.#unreachable('the connection was closed on this side');
    this.#closing.abort(this.#lastError);
    this.#retryTimer?.cancel();
    this.#dropWaiting();
    this.#stream?.close(this.#lastError);
    this.#stream = null;
    this.#options.onClose();
  }

  get #isClosed(): boolean {
    return this.#closing.signal.aborted;
  }

  get #isResting(): boolean {
    return this.#opening === null && this.#backoff.remainingMs > 0;
  }

  #wait(message: Message): boolean {
    const { config } = this.#options;
    const bytes = frameBytes(encodeMessage(message));
    if (this.#waitingBytes > 0 && this.#waitingBytes + bytes > config.maxQueueBytes) {
      return false;
    }
    this.#waiting.push(message);
    this.#waitingBytes += bytes;
    if (!this.#isResting) {
      void this.#open();
    } else if (this.#retryTimer === null) {
      this.#retryTimer = config.timers.setTimer(this.#backoff.remainingMs, () => void this.#open());
    }
    return true;
  }

  /** The stream, once it is open; fails at once while the connection rests. */
  async #opened(signal: AbortSignal): Promise<ClientStream> {
    if (!this.#isClosed && !this.#isResting) {
      // It is told below why there is none.
      await abortable(this.#open(), signal).catch(() => undefined);
    }
    if (signal.aborted) {
      // The caller must not take it for under way.
      throw this.#unreachable('the caller left before anything was sent', signal.reason);
    }
    if (this.#stream === null) {
      throw this.#lastError;
    }
    return this.#stream;
  }

  #open(): Promise<void> {
    this.#retryTimer?.cancel();
    this.#retryTimer = null;
    this.#opening ??= this.#connect().finally(() => {
      this.#opening = null;
    });
    return this.#opening;
  }

  async #connect(): Promise<void> {
    try {
      const opened = await openStream(this.#options, this.#closing.signal);
      const onAnswer = (): void => this.#backoff.succeed();
      const onLost = (error: Error): void => {
        this.#stream = null;
        this.#rest(error);
      };
      const stream = new ClientStream({ ...this.#options, onAnswer, onLost }, opened);
      if (this.#isClosed) {
        stream.close(this.#lastError);
      } else {
        this.#use(stream);
      }
    } catch (error) {
      this.#rest(toUnreachable(this.#options.peer.addr, error));
    }
  }

  #use(stream: ClientStream): void {
    this.#stream = stream;
    this.maxMessageBytes = stream.maxMessageBytes;
    // What was reported before is over: the same refusal would be news again.
    this.#lastError = this.#unreachable('the connection was lost');
    const waiting = this.#waiting;
    this.#dropWaiting();
    for (const message of waiting) {
      stream.send(message);
    }
  }

  /** Leaves the peer alone for a while. */
  #rest(error: Error): void {
    if (this.#isClosed) {
      return;
    }
    const { config, events } = this.#options;
    const isRepeated = isRefusal(error) && error.message === this.#lastError.message;
    this.#lastError = error;
    if (isFinal(error)) {
      this.#backoff.pause(config.refusedRetryMs);
    } else {
      this.#backoff.fail();
    }
    this.#dropWaiting();
    if (!isRepeated) {
      events.onUnreachable(error);
    }
  }

  #dropWaiting(): void {
    this.#waiting = [];
    this.#waitingBytes = 0;
  }

  /** Once for all messages of a turn; not at all for a refusal, which was reported. */
  #reportLoss(): void {
    if (this.#isReportScheduled || isRefusal(this.#lastError)) {
      return;
    }
    this.#isReportScheduled = true;
    queueMicrotask(() => {
      this.#isReportScheduled = false;
      if (!this.#isClosed) {
        this.#options.events.onUnreachable(this.#lastError);
      }
    });
  }

  #unreachable(reason: string, cause?: unknown): UnreachableError {
    return new UnreachableError(this.#options.peer.addr, reason, cause);
  }
}

/** Does one of the two not want to talk to the other? Said once, it is no news. */
function isRefusal(error: Error): boolean {
  return ConsensusError.is(error) && (error.code === 'UNAUTHENTICATED' || error.code === 'PEER_REFUSED');
}

/**
 * Whether trying again soon is pointless: only a person can change the answer. That an address leads to another node
 * changes by itself, say when a name still had the address of a machine that is gone.
 */
function isFinal(error: Error): boolean {
  return isRefusal(error) && (error as PeerRefusedError).reason !== 'node';
}
