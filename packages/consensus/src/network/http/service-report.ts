/** Counts what peers and strangers send that is not taken, and tells the logger of it, but not too often. */
import type { IncomingMessage } from 'node:http';
import type { RaftServiceConfig } from './options.ts';
import type { HttpRefusal, RefusalKind } from './refusal.ts';
import { STATUSES } from './refusal.ts';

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

/** One line per kind in this time; the next one tells how many were left out. */
const LOG_INTERVAL_MS = 10_000;

interface LogState {
  readonly nextAtMs: number;
  /** Lines that were left out since the last one. */
  readonly suppressed: number;
}

export class ServiceReport {
  messages = 0;
  requests = 0;
  readonly #config: RaftServiceConfig;
  readonly #logStates = new Map<RefusalKind, LogState>();
  // Of the same keys.
  readonly #refused = Object.fromEntries(Object.keys(STATUSES).map((kind) => [kind, 0])) as Record<RefusalKind, number>;

  constructor(config: RaftServiceConfig) {
    this.#config = config;
  }

  stats(openStreams: number): RaftServiceStats {
    const { messages, requests } = this;
    return { messages, requests, openStreams, refused: { ...this.#refused } };
  }

  onRefused({ kind, message }: HttpRefusal, { socket }: IncomingMessage): void {
    this.#refused[kind] += 1;
    const { clock, logger, observer } = this.#config;
    observer.count(`http.refused.${kind}`, 1);
    const { nextAtMs, suppressed } = this.#logStates.get(kind) ?? { nextAtMs: 0, suppressed: 0 };
    const nowMs = clock.nowMs();
    if (nowMs < nextAtMs) {
      this.#logStates.set(kind, { nextAtMs, suppressed: suppressed + 1 });
      return;
    }
    this.#logStates.set(kind, { nextAtMs: nowMs + LOG_INTERVAL_MS, suppressed: 0 });
    const remote = socket.remoteAddress ?? 'unknown';
    logger.warn({ kind, remote, suppressed, reason: message }, 'refused what a peer sent');
  }
}
