import { gracePeriodMs } from '../../base/config.ts';
import type { Environment } from '../../base/environment.ts';
import type { NodeEvent } from '../../base/telemetry/events.ts';
import type { Health } from '../../engine/health.ts';
import { type EventLine, type EventSource, lineOf } from './event-messages.ts';
import { LineLimiter } from './line-limiter.ts';

export interface EventLogDeps {
  readonly source: EventSource;
  readonly health: Pick<Health, 'read'>;
  /** Sees the line of each event first. Returns true if it has written or dropped the line itself. */
  readonly divert?: (event: NodeEvent, line: EventLine) => boolean;
}

export class EventLog {
  readonly #env: Environment;
  readonly #deps: EventLogDeps;
  readonly #lines: LineLimiter;
  #leaderlessSinceMs: number | null = null;

  constructor(env: Environment, deps: EventLogDeps) {
    this.#env = env;
    this.#deps = deps;
    this.#lines = new LineLimiter(env.clock);
    env.events.listen((event) => {
      const line = lineOf(event, deps.source);
      if (line !== null && deps.divert?.(event, line) !== true) {
        this.#add(line);
      }
      if (event.type === 'stopped') {
        this.#lines.writeWaiting(Number.POSITIVE_INFINITY);
      }
    });
  }

  /** Writes the lines that the rate limit has delayed. Call it periodically. */
  writeDelayed(): void {
    this.#lines.writeWaiting(this.#env.clock.nowMs());
  }

  /** Logs a missing leader once that has lasted longer than a normal election. Call it periodically. */
  reportMissingLeader(): void {
    const nowMs = this.#env.clock.nowMs();
    const reason = this.#deps.health.read().reasons.find(({ code }) => code === 'NO_LEADER');
    if (reason === undefined) {
      this.#leaderlessSinceMs = null;
      return;
    }
    this.#leaderlessSinceMs ??= nowMs;
    const forMs = nowMs - this.#leaderlessSinceMs;
    if (forMs <= gracePeriodMs(this.#env.config)) {
      return;
    }
    // Shares its subject with role changes, so that a delayed warning is dropped once there is a leader.
    this.#add({ level: 'warn', subject: 'role', message: reason.message, fields: { forMs: Math.round(forMs) } });
  }

  #add(line: EventLine): void {
    const { logger, nodeId } = this.#env;
    this.#lines.add({ ...line, fields: { nodeId, ...line.fields } }, logger);
  }
}
