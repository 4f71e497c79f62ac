/**
 * Limits the rate of log lines without changing their order. A line is written at once, unless it repeats the previous
 * line with the same subject, or that subject has had too many lines in the current interval. The omitted lines of a
 * subject are replaced by a summary that quotes the last of them. The summary is written before any later line, or at
 * the end of the interval.
 */
import type { Clock } from '../../base/ports/clock.ts';
import type { Logger } from '../../base/ports/telemetry.ts';
import type { EventLine } from './event-messages.ts';

interface Subject {
  /** The start of the interval. */
  readonly sinceMs: number;
  writtenCount: number;
  /** The newest message, whether or not it was written. */
  message: string | null;
}

interface Omitted {
  readonly count: number;
  /** The last omitted line. */
  readonly line: EventLine;
  readonly logger: Logger;
  readonly atMs: number;
}

export const LOG_INTERVAL_MS = 10_000;

/** The most lines written per subject and interval. That is enough for a few elections, or two restarts of a peer. */
const LINES_MAX = 5;

export class LineLimiter {
  readonly #clock: Clock;
  readonly #subjects = new Map<string, Subject>();
  /** The omitted lines by subject. The subject with the most recently omitted line comes last. */
  readonly #omitted = new Map<string, Omitted>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  add(line: EventLine, logger: Logger): void {
    const nowMs = this.#clock.nowMs();
    const { subject: name, level, message, fields } = line;
    this.endIntervals(nowMs);
    if (name !== null) {
      const subject = this.#subjects.get(name) ?? { sinceMs: nowMs, writtenCount: 0, message: null };
      const isOmitted = subject.message === message || subject.writtenCount === LINES_MAX;
      this.#subjects.set(name, subject);
      subject.message = message;
      if (isOmitted) {
        const count = (this.#omitted.get(name)?.count ?? 0) + 1;
        this.#omitted.delete(name);
        this.#omitted.set(name, { count, line, logger, atMs: nowMs });
        return;
      }
      subject.writtenCount += 1;
    }
    this.writeSummaries();
    logger[level]({ ...fields }, textOf(line));
  }

  /** Ends the intervals that are over at this time. Call it periodically. */
  endIntervals(nowMs: number): void {
    // The subjects are in the order of `sinceMs`.
    for (const [name, { sinceMs }] of this.#subjects) {
      if (nowMs - sinceMs < LOG_INTERVAL_MS) {
        return;
      }
      this.#subjects.delete(name);
      if (this.#omitted.has(name)) {
        this.writeSummaries();
      }
    }
  }

  /** Writes the summaries of all omitted lines now, for example before the node stops. */
  writeSummaries(): void {
    for (const [name, { count, line, logger, atMs }] of this.#omitted) {
      this.#omitted.delete(name);
      const ageSeconds = (this.#clock.nowMs() - atMs) / 1000;
      const ago = `${ageSeconds.toFixed(1)} s ago`;
      const prefix = count === 1 ? ago : `omitted ${count} similar lines; the last, ${ago}`;
      logger[line.level]({ ...line.fields, omitted: count }, `${prefix}: ${textOf(line)}`);
    }
  }
}

function textOf({ message, detail }: EventLine): string {
  return detail === undefined ? message : `${message} (${detail})`;
}
