/** Rate-limits log lines by subject. */
import type { Clock } from '../../base/ports/clock.ts';
import type { Logger } from '../../base/ports/telemetry.ts';
import type { EventLine } from './event-messages.ts';

interface Subject {
  writtenMs: number;
  /** The newest line that was delayed by the rate limit. */
  waiting: { readonly line: EventLine; readonly logger: Logger } | null;
  omitted: number;
}

/** The first line on a subject is logged at once. After that, the newest line is logged once per interval. */
const INTERVAL_MS = 10_000;

export class LineLimiter {
  readonly #clock: Clock;
  readonly #subjects = new Map<string, Subject>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  add(line: EventLine, logger: Logger): void {
    if (line.subject === null) {
      write(logger, line, 0);
      return;
    }
    const subject = this.#subjects.get(line.subject);
    if (subject === undefined) {
      this.#subjects.set(line.subject, { writtenMs: this.#clock.nowMs(), waiting: null, omitted: 0 });
      write(logger, line, 0);
      return;
    }
    const { waiting } = subject;
    if (waiting !== null && (waiting.line.message !== line.message || waiting.logger !== logger)) {
      subject.omitted += 1;
    }
    subject.waiting = { line, logger };
  }

  /** Writes the delayed lines that are due at this time. Call it periodically. */
  writeWaiting(nowMs: number): void {
    for (const [name, subject] of this.#subjects) {
      if (nowMs - subject.writtenMs < INTERVAL_MS) {
        continue;
      }
      if (subject.waiting === null) {
        this.#subjects.delete(name);
        continue;
      }
      write(subject.waiting.logger, subject.waiting.line, subject.omitted);
      Object.assign(subject, { writtenMs: nowMs, waiting: null, omitted: 0 });
    }
  }
}

function write(logger: Logger, { level, message, fields }: EventLine, omitted: number): void {
  logger[level]({ ...fields, ...(omitted > 0 && { omitted }) }, message);
}
