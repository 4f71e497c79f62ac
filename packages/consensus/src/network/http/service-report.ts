/** Counts what peers and strangers send that is not taken, and tells the logger of it, but not too often. */
import type { IncomingMessage } from 'node:http';
import type { RaftServiceConfig } from './options.ts';
import { type HttpRefusal, type RefusalKind, STATUSES, toRefusal } from './rejection.ts';

/** Counted since the service was made. */
export interface RaftServiceStats {
  /** Messages that reached the node. */
  readonly messages: number;
  /** Requests of other nodes, for themselves or their clients. */
  readonly requests: number;
  /** Streams that are open now. */
  readonly openStreams: number;
  /** How often each kind of refusal happened; kinds that never did are 0. */
  readonly refused: Readonly<Record<RefusalKind, number>>;
}

/** Each kind gets one line in this time; the next one tells how many were left out. */
const LOG_INTERVAL_MS = 10_000;

export class ServiceReport {
  messages = 0;
  requests = 0;
  readonly #config: RaftServiceConfig;
  /** When each kind was last logged, and how often it had happened by then. */
  readonly #logged = new Map<RefusalKind, { readonly atMs: number; readonly count: number }>();
  // A cast: it has the same keys.
  readonly #refused = Object.fromEntries(Object.keys(STATUSES).map((kind) => [kind, 0])) as Record<RefusalKind, number>;

  constructor(config: RaftServiceConfig) {
    this.#config = config;
  }

  stats(openStreams: number): RaftServiceStats {
    const { messages, requests } = this;
    return { messages, requests, openStreams, refused: { ...this.#refused } };
  }

  /** Takes anything that was thrown, and returns the refusal that it stands for. */
  onRefused(error: unknown, { socket }: IncomingMessage): HttpRefusal {
    const { clock, logger, observer } = this.#config;
    const refusal = toRefusal(error);
    const { kind, message: reason } = refusal;
    this.#refused[kind] += 1;
    observer.count(`http.refused.${kind}`, 1);
    const now = { atMs: clock.nowMs(), count: this.#refused[kind] };
    const last = this.#logged.get(kind) ?? { atMs: Number.NEGATIVE_INFINITY, count: 0 };
    if (now.atMs >= last.atMs + LOG_INTERVAL_MS) {
      this.#logged.set(kind, now);
      const suppressed = now.count - last.count - 1;
      logger.warn({ kind, remote: socket.remoteAddress ?? 'unknown', suppressed, reason }, 'refused what a peer sent');
    }
    return refusal;
  }
}
