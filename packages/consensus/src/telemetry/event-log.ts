/** Writes events to the logger, rate-limited by subject. */
import type { Clock } from '../ports/clock.ts';
import type { Logger } from '../ports/telemetry.ts';
import { type EventLine, type EventSource, lineOf } from './event-messages.ts';
import type { Events } from './events.ts';
import type { Health } from './health.ts';

interface Subject {
  writtenMs: number;
  /** The newest line that was delayed by the rate limit. */
  waiting: EventLine | null;
  omitted: number;
}

/** The first line on a subject is logged at once. After that, the newest line is logged once per interval. */
const INTERVAL_MS = 10_000;

export interface EventLogDeps extends EventSource {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly events: Events;
  readonly health: Pick<Health, 'read'>;
  /** The time without a leader, in ms, that a normal election may take. A longer time is logged. */
  readonly electionMs: number;
}

export class EventLog {
  readonly #deps: EventLogDeps;
  readonly #subjects = new Map<string, Subject>();
  #leaderlessSinceMs: number | null = null;

  constructor(deps: EventLogDeps) {
    this.#deps = deps;
    deps.events.listen((event) => {
      const line = lineOf(event, deps);
      if (line !== null) {
        this.#add(line);
      }
      if (event.type === 'stopped') {
        this.#writeWaiting(Number.POSITIVE_INFINITY);
      }
    });
  }

  /** Called periodically. Writes delayed lines, and reports a missing leader. */
  look(): void {
    const nowMs = this.#deps.clock.nowMs();
    this.#writeWaiting(nowMs);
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
    if (line.subject === null) {
      this.#write(line, 0);
      return;
    }
    const nowMs = this.#deps.clock.nowMs();
    const subject = this.#subjects.get(line.subject);
    if (subject === undefined) {
      this.#subjects.set(line.subject, { writtenMs: nowMs, waiting: null, omitted: 0 });
      this.#write(line, 0);
      return;
    }
    if (subject.waiting !== null && subject.waiting.message !== line.message) {
      subject.omitted += 1;
    }
    subject.waiting = line;
  }

  #writeWaiting(nowMs: number): void {
    for (const [name, subject] of this.#subjects) {
      if (nowMs - subject.writtenMs < INTERVAL_MS) {
        continue;
      }
      if (subject.waiting === null) {
        this.#subjects.delete(name);
        continue;
      }
      this.#write(subject.waiting, subject.omitted);
      Object.assign(subject, { writtenMs: nowMs, waiting: null, omitted: 0 });
    }
  }

  #write({ level, message, fields }: EventLine, omitted: number): void {
    const { logger, nodeId } = this.#deps;
    logger[level]({ nodeId, ...fields, ...(omitted > 0 && { omitted }) }, message);
  }
}
