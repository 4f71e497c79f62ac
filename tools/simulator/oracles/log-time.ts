/**
 * A single clock cannot advance log time: with two or more voters, an entry's timestamp is never further ahead of the
 * true time than the second-fastest clock has been. Otherwise one wrong clock could expire leases and sessions early.
 *
 * Nor can a single clock hold log time back, because the leap that follows has the same effect. That bound holds only
 * for requests, and only while all other clocks are right, so `RequestTimes` checks it in the runs with one wrong clock.
 */
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { LogWrite } from '../observation/log-image.ts';
import type { NodeView } from '../observation/node-view.ts';
import { check, type Oracle } from './oracle.ts';

/** Allows for the latency of the messages by which clocks are compared. */
const TOLERANCE_MS = 5000;

export class LogTime implements Oracle {
  /** The maximum lead of each clock so far, because log time does not go back when a clock does. */
  readonly #aheadMs = new Map<NodeId, number>();
  #allowedMs = Number.NEGATIVE_INFINITY;

  /** Leaders learn about other clocks from heartbeat responses. */
  sent(node: NodeView): void {
    this.#note(node);
  }

  issued(node: NodeView, write: LogWrite): void {
    if (write.type !== 'append') {
      return;
    }
    this.#note(node);
    this.#allow(node);
    const trueMs = node.clock.wallMs - node.clock.aheadMs;
    for (const { logId, timeMs } of write.entries) {
      const aheadMs = timeMs - trueMs;
      const details = (): string =>
        `node ${node.id} has entry ${logId.index} ahead by ${aheadMs} ms, clocks by ${this.#allowedMs}`;
      check(aheadMs <= this.#allowedMs + TOLERANCE_MS, 'no single clock moves the log', details);
    }
  }

  #note({ id, clock }: NodeView): void {
    const before = this.#aheadMs.get(id) ?? Number.NEGATIVE_INFINITY;
    if (clock.aheadMs > before) {
      this.#aheadMs.set(id, clock.aheadMs);
    }
  }

  /** A sole voter has only its own clock, and its timestamps remain in the log. */
  #allow({ core }: NodeView): void {
    const [first = 0, second = first] = [...this.#aheadMs.values()].sort((a, b) => b - a);
    const voters = new Set(core?.membership.effective.membership.configs.flat());
    this.#allowedMs = Math.max(this.#allowedMs, voters.size === 1 ? first : second);
  }
}

/** A request with an idempotency key. Its repetitions are equal to it. */
export interface Order {
  readonly key: string;
  /** The true time of the first call. */
  readonly calledMs: number;
}

/** Allows for delayed messages, and for the small jumps of the other clocks. */
const REQUEST_TOLERANCE_MS = 2000;

/** Short, because a run simulates every heartbeat of a quiet period that is longer. */
export const KEY_RETENTION_MS = 4000;

/** Checks that a request's timestamp lies between its call and its application, and that its key lasts. */
export class RequestTimes {
  /** The index of the first entry that has run each order. */
  readonly #indexes = new Map<string, number>();
  readonly #trueMs: () => number;
  readonly #onViolation: (property: string, message: string) => void;

  constructor(trueMs: () => number, onViolation: (property: string, message: string) => void) {
    this.#trueMs = trueMs;
    this.#onViolation = onViolation;
  }

  applied({ key, calledMs }: Order, { index, timeMs }: { readonly index: number; readonly timeMs: number }): void {
    const trueMs = this.#trueMs();
    const firstIndex = this.#indexes.get(key) ?? index;
    this.#indexes.set(key, firstIndex);
    if (timeMs < calledMs - REQUEST_TOLERANCE_MS) {
      this.#onViolation(
        'no single clock holds the log back',
        `${key} is dated ${calledMs - timeMs} ms before its call`,
      );
    } else if (timeMs > trueMs + REQUEST_TOLERANCE_MS) {
      this.#onViolation('no single clock moves the log', `${key} is dated ${timeMs - trueMs} ms ahead`);
    } else if (index !== firstIndex && trueMs - calledMs < KEY_RETENTION_MS - REQUEST_TOLERANCE_MS) {
      this.#onViolation('keys are retained', `${key} has run at the entries ${firstIndex} and ${index}`);
    }
  }
}
