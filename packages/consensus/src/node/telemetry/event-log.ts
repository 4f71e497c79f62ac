/** Writes a node's events to its logger, with a rate limit. */

import { gracePeriodMs } from '../../base/config.ts';
import type { Environment } from '../../base/environment.ts';
import type { NodeEvent } from '../../base/telemetry/events.ts';
import type { Health } from '../../engine/health.ts';
import { type EventLine, type EventSource, lineOf } from './event-messages.ts';
import { LineLimiter, LOG_INTERVAL_MS } from './line-limiter.ts';

export interface EventLogDeps {
  readonly source: EventSource;
  readonly health: Pick<Health, 'read'>;
  /** Called before each line is logged. Returns true if the callback has written or dropped the line itself. */
  readonly divert?: (event: NodeEvent, line: EventLine) => boolean;
}

export class EventLog {
  readonly #env: Environment;
  readonly #deps: EventLogDeps;
  readonly #lines: LineLimiter;
  /**
   * The time at which the leader was first found missing, and the time of the next warning; `null` while there is a
   * leader.
   */
  #leaderless: { readonly sinceMs: number; dueMs: number } | null = null;

  constructor(env: Environment, deps: EventLogDeps) {
    this.#env = env;
    this.#deps = deps;
    this.#lines = new LineLimiter(env.clock);
    env.events.listen((event) => {
      if (event.type === 'stopped') {
        this.#lines.writeSummaries();
      }
      const line = lineOf(event, deps.source);
      if (line === null) {
        return;
      }
      const isDiverted = deps.divert?.(event, line) === true;
      if (!isDiverted) {
        this.#add(line);
      }
    });
  }

  /** Summarizes the lines that were omitted in the intervals that have ended. Call it periodically. */
  endIntervals(): void {
    this.#lines.endIntervals(this.#env.clock.nowMs());
  }

  /** Logs a missing leader once that has lasted longer than a normal election. Call it periodically. */
  reportMissingLeader(): void {
    const nowMs = this.#env.clock.nowMs();
    const reason = this.#deps.health.read().reasons.find(({ code }) => code === 'NO_LEADER');
    if (reason === undefined) {
      this.#leaderless = null;
      return;
    }
    this.#leaderless ??= { sinceMs: nowMs, dueMs: nowMs + gracePeriodMs(this.#env.config) + 1 };
    if (nowMs >= this.#leaderless.dueMs) {
      this.#leaderless.dueMs = nowMs + LOG_INTERVAL_MS;
      const forMs = Math.round(nowMs - this.#leaderless.sinceMs);
      this.#add({
        level: 'warn',
        subject: null,
        message: reason.message,
        detail: `for ${forMs} ms`,
        fields: { forMs },
      });
    }
  }

  #add(line: EventLine): void {
    const { logger, nodeId } = this.#env;
    this.#lines.add({ ...line, fields: { nodeId, ...line.fields } }, logger);
  }
}
