/**
 * A single clock cannot advance log time: with two or more voters, an entry's timestamp is never further ahead of the
 * true time than the second-fastest clock has been. Otherwise one wrong clock could expire leases and sessions early.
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
