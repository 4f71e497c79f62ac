/** Writes events to the logger, rate-limited by subject. */
import type { Clock } from '../../base/ports/clock.ts';
import type { Logger } from '../../base/ports/telemetry.ts';
import type { Events, NodeEvent } from '../../base/telemetry/events.ts';
import type { HealthCode } from '../../base/telemetry/health-reason.ts';
import type { Health } from '../../engine/health.ts';
import { type EventLine, type EventSource, lineOf } from './event-messages.ts';
import { LineLimiter } from './line-limiter.ts';

export interface EventLogDeps extends EventSource {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly events: Events;
  readonly health: Pick<Health, 'read'>;
  /** The time without a leader, in ms, that a normal election may take. A longer time is logged. */
  readonly electionMs: number;
  /** Set for a replica, which logs only what concerns its own group, and nothing about elections. */
  readonly host?: { readonly logLines: LineLimiter } | undefined;
}

const HOST_REASONS: ReadonlySet<HealthCode> = new Set(['NO_SPACE', 'CLOCK_SKEW', 'LEADER_UNREACHABLE']);

/**
 * One group can be the cause of these, but usually all awake replicas have them at once, because their host is overloaded
 * or has lost writes. The replicas therefore share one rate limit for each.
 */
const SHARED_SUBJECTS: ReadonlySet<string | null> = new Set<HealthCode | 'slow apply'>([
  'LOG_STALLED',
  'LOG_INCOMPLETE',
  'CATCHING_UP',
  'slow apply',
]);

/** True if every wake causes the event, or if it has the same cause on all replicas of a host. */
function isLeftToHost(event: NodeEvent): boolean {
  switch (event.type) {
    case 'role-changed':
    case 'membership-changed':
    case 'peer-unreachable':
    case 'peer-reachable':
    case 'peer-recovering':
    case 'clock-wrong':
      return true;
    case 'stopped':
      return event.error === null;
    case 'reason-stated':
      return HOST_REASONS.has(event.reason.code);
    case 'reason-withdrawn':
      return HOST_REASONS.has(event.code);
    default:
      return false;
  }
}

export class EventLog {
  readonly #deps: EventLogDeps;
  readonly #lines: LineLimiter;
  #leaderlessSinceMs: number | null = null;

  constructor(deps: EventLogDeps) {
    this.#deps = deps;
    this.#lines = new LineLimiter(deps.clock);
    deps.events.listen((event) => {
      const line = deps.host !== undefined && isLeftToHost(event) ? null : lineOf(event, deps);
      if (line !== null) {
        this.#add(line);
      }
      if (event.type === 'stopped') {
        this.#lines.writeWaiting(Number.POSITIVE_INFINITY);
      }
    });
  }

  /** Called periodically. Writes delayed lines, and reports a missing leader. */
  look(): void {
    const nowMs = this.#deps.clock.nowMs();
    this.#lines.writeWaiting(nowMs);
    if (this.#deps.host !== undefined) {
      return;
    }
    const reason = this.#deps.health.read().reasons.find(({ code }) => code === 'NO_LEADER');
    if (reason === undefined) {
      this.#leaderlessSinceMs = null;
      return;
    }
    this.#leaderlessSinceMs ??= nowMs;
    const forMs = nowMs - this.#leaderlessSinceMs;
    if (forMs <= this.#deps.electionMs) {
      return;
    }
    // Shares its subject with role changes, so that a delayed warning is dropped once there is a leader.
    this.#add({ level: 'warn', subject: 'role', message: reason.message, fields: { forMs: Math.round(forMs) } });
  }

  #add(line: EventLine): void {
    const { host, logger, nodeId } = this.#deps;
    const fields = { nodeId, ...line.fields };
    if (host !== undefined && SHARED_SUBJECTS.has(line.subject)) {
      // The recovery of one group must not replace the error of another.
      host.logLines.add({ ...line, fields, subject: `${line.level} ${line.subject}` }, logger);
    } else {
      this.#lines.add({ ...line, fields }, logger);
    }
  }
}
