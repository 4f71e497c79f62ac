/** Writes events to the logger, but about one thing not too often. */
import type { Clock } from '../ports/clock.ts';
import type { Logger } from '../ports/telemetry.ts';
import { type EventLine, lineOf } from './event-lines.ts';
import type { Events } from './events.ts';
import type { Health } from './health.ts';

interface Subject {
  writtenMs: number;
  /** The newest line that came too soon after the last one written. */
  waiting: EventLine | null;
  omitted: number;
}

/** A subject has a line at once, and then one in this time; the newest is never lost. */
const INTERVAL_MS = 10_000;

export interface EventLogParts {
  readonly nodeId: number;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly events: Events;
  readonly health: Pick<Health, 'read'>;
  /** Being without a leader for so long is an election; for longer it is worth a line, ms. */
  readonly electionMs: number;
}

export class EventLog {
  readonly #parts: EventLogParts;
  readonly #subjects = new Map<string, Subject>();
  #leaderlessSinceMs: number | null = null;

  constructor(parts: EventLogParts) {
    this.#parts = parts;
    parts.events.listen((event) => {
      const line = lineOf(event, parts.nodeId);
      if (line !== null) {
        this.#add(line);
      }
      if (event.type === 'stopped') {
        this.#writeWaiting(Number.POSITIVE_INFINITY);
      }
    });
  }

  /** To be called again and again: writes what had to wait, and notices that there is no leader. */
  look(): void {
    const nowMs = this.#parts.clock.nowMs();
    this.#writeWaiting(nowMs);
    const reason = this.#parts.health.read().reasons.find(({ code }) => code === 'NO_LEADER');
    if (reason === undefined) {
      this.#leaderlessSinceMs = null;
      return;
    }
    this.#leaderlessSinceMs ??= nowMs;
    const forMs = nowMs - this.#leaderlessSinceMs;
    if (forMs <= this.#parts.electionMs) {
      return;
    }
    // Once there is a leader, that news takes the place of a line that had to wait.
    this.#add({ level: 'warn', subject: 'role', message: reason.message, fields: { forMs: Math.round(forMs) } });
  }

  #add(line: EventLine): void {
    const nowMs = this.#parts.clock.nowMs();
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
    const { logger, nodeId } = this.#parts;
    logger[level]({ nodeId, ...fields, ...(omitted > 0 && { omitted }) }, message);
  }
}
