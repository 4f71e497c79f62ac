/**
 * No single clock moves the time in the log: an entry is never further ahead of the true time than two machines were, once
 * there are two. What expires by that time would do so too early.
 */
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { LogWrite } from '../observation/log-image.ts';
import type { NodeView } from '../observation/node-view.ts';
import { check, type Oracle } from './oracle.ts';

/** Clocks are compared by messages, which take a while. */
const TOLERANCE_MS = 5000;

export class LogTime implements Oracle {
  /** By how much each clock was ahead at most: the log does not go back when the clock does. */
  readonly #aheadMs = new Map<NodeId, number>();
  #allowedMs = Number.NEGATIVE_INFINITY;

  /** A clock becomes known by the answers to heartbeats. */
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

  /** A single voter has only its own clock, and what it wrote stays. */
  #allow({ core }: NodeView): void {
    const [first = 0, second = first] = [...this.#aheadMs.values()].sort((a, b) => b - a);
    const voters = new Set(core?.membership.effective.membership.configs.flat());
    this.#allowedMs = Math.max(this.#allowedMs, voters.size === 1 ? first : second);
  }
}
