/** A random sample of the messages between nodes, as an eavesdropper would record them. */
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { Message } from '../../../packages/consensus/src/core/message.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';

export interface Overheard {
  readonly from: NodeId;
  readonly to: NodeId;
  /** The receiver's disk, because a message is addressed to one store only. */
  readonly diskNumber: number;
  readonly message: Message;
}

/** The sample size. A new message replaces a random one, so most are recent and a few are old. */
const REMEMBERED = 256;

export class OverheardMessages {
  readonly #random: SeededRandom;
  readonly #messages: Overheard[] = [];

  constructor(random: SeededRandom) {
    this.#random = random;
  }

  add(heard: Overheard): void {
    const slot = this.#messages.length < REMEMBERED ? this.#messages.length : this.#random.below(REMEMBERED);
    this.#messages[slot] = heard;
  }

  /** Picks a random message that satisfies the predicate. */
  pick(random: SeededRandom, predicate: (heard: Overheard) => boolean): Overheard | null {
    const possible = this.#messages.filter(predicate);
    return possible.length === 0 ? null : random.pick(possible);
  }
}
