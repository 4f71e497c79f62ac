/** Where a write spends its time on this node. All nodes choose the same entries, so their tables can be laid side by side. */
import type { OutgoingMessage } from '../../core/effect.ts';
import type { LogIndex, NodeId } from '../../core/ids.ts';
import type { Input } from '../../core/input.ts';
import type { HostEffect } from '../../group/group.ts';

export interface TraceOptions {
  /** The entries whose index is a multiple of this. */
  readonly every: number;
  /** In ms since 1970, with fractions. */
  readonly nowMs: () => number;
  readonly print: (table: string) => void;
}

/** Follows one entry at a time, until it is applied. */
export class WriteTrace {
  readonly #nodeId: NodeId;
  readonly #options: TraceOptions;
  /** The first thing in this turn that brings entries. */
  #arrival: readonly [what: string, atMs: number] | null = null;
  #traced: { readonly index: LogIndex; readonly seq: number; readonly steps: Map<string, number> } | null = null;

  constructor(nodeId: NodeId, options: TraceOptions) {
    this.#nodeId = nodeId;
    this.#options = options;
  }

  onProposal(): void {
    this.#arrival ??= ['proposed', this.#options.nowMs()];
  }

  onInput(input: Input): void {
    if (input.type !== 'message') {
      return;
    }
    const { from, message } = input;
    if (message.type === 'append-request') {
      this.#arrival ??= [`received from node ${from}`, this.#options.nowMs()];
    } else if (message.type === 'append-response') {
      this.#note(`acknowledged by node ${from}`, message.matchIndex);
    }
  }

  onEffect(effect: HostEffect): void {
    if (effect.type === 'persist') {
      const index = effect.entries.find(({ logId }) => logId.index % this.#options.every === 0)?.logId.index;
      if (index !== undefined && this.#arrival !== null && index <= (this.#traced?.index ?? index)) {
        this.#traced = { index, seq: effect.seq, steps: new Map([this.#arrival]) };
        this.#note(`handed to the log, one of ${effect.entries.length}`, index);
      }
    } else if (effect.type === 'replicate') {
      this.#note(`handed to the line to node ${effect.to}`, effect.toIndex - 1);
    } else if (effect.type === 'commit') {
      this.#note('committed', effect.logId.index);
    }
  }

  onTurn(): void {
    this.#arrival = null;
  }

  onDurable(seq: number, answers: readonly OutgoingMessage[]): void {
    if (this.#traced !== null && seq >= this.#traced.seq) {
      this.#note(answers.length > 0 ? 'durable, and acknowledged' : 'durable', this.#traced.index);
    }
  }

  onApplied(index: LogIndex): void {
    this.#note('applied', index);
    if (this.#traced?.steps.has('applied') !== true) {
      return;
    }
    const { steps } = this.#traced;
    const [startMs = 0] = steps.values();
    const heading = `entry ${this.#traced.index} on node ${this.#nodeId}, ms after ${startMs.toFixed(3)}`;
    const rows = [...steps].map(([what, atMs]) => `${(atMs - startMs).toFixed(3).padStart(9)}  ${what}`);
    this.#traced = null;
    this.#options.print([heading, ...rows].join('\n'));
  }

  /** Something happened to all entries up to `index`. */
  #note(what: string, index: LogIndex): void {
    if (this.#traced !== null && index >= this.#traced.index && !this.#traced.steps.has(what)) {
      this.#traced.steps.set(what, this.#options.nowMs());
    }
  }
}
