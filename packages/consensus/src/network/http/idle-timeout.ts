/**
 * Notices a peer that takes everything and says nothing: a stopped process, or a network that lost the connection
 * without a word. Any byte from the peer starts this anew:
 *
 * ```text
 *   sent, no answer ──half of rpcTimeoutMs──> onProbe ──the other half──> onSilent
 * ```
 */
import type { TimerHandle } from '../../ports/clock.ts';
import type { HttpNetworkConfig } from './options.ts';

export interface SilenceOptions extends Pick<HttpNetworkConfig, 'rpcTimeoutMs' | 'clock' | 'timers'> {
  /** Asks the peer for a sign of life. */
  readonly onProbe: () => void;
  readonly onSilent: () => void;
}

export class Silence {
  readonly #options: SilenceOptions;
  /** When the peer is to be heard at the latest; `null` while it was asked nothing. */
  #dueMs: number | null = null;
  #isProbed = false;
  /** It stays when the peer is heard, so that a busy line sets one timer per half limit and not one per message. */
  #timer: TimerHandle | null = null;

  constructor(options: SilenceOptions) {
    this.#options = options;
  }

  onReceived(): void {
    this.#dueMs = null;
    this.#isProbed = false;
  }

  onSent(): void {
    if (this.#dueMs === null) {
      const { rpcTimeoutMs, clock, timers } = this.#options;
      this.#dueMs = clock.nowMs() + rpcTimeoutMs / 2;
      this.#timer ??= timers.setTimer(rpcTimeoutMs / 2, this.#look);
    }
  }

  /** Nobody is waited for any more. */
  stop(): void {
    this.onReceived();
    this.#timer?.cancel();
  }

  readonly #look = (): void => {
    const { clock, timers, onProbe, onSilent } = this.#options;
    const dueMs = this.#dueMs;
    this.#timer = null;
    if (dueMs === null) {
      return;
    }
    const leftMs = dueMs - clock.nowMs();
    if (leftMs > 0) {
      this.#timer = timers.setTimer(leftMs, this.#look);
    } else if (this.#isProbed) {
      // After a stall of this process the answer may lie unread in the socket, so that is read first.
      timers.scheduleImmediate(() => this.#dueMs === dueMs && onSilent());
    } else {
      this.#isProbed = true;
      this.#dueMs = null;
      onProbe();
      this.onSent();
    }
  };
}
