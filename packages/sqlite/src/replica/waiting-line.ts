/** The transactions that have yet to run, and which of them make the next group. */
import { BusyError } from 'zlayer-consensus';
import type { TransactionQueueOptions } from './queue-options.ts';
import type { WaitingTransaction } from './waiting-transaction.ts';

export class WaitingLine {
  readonly #waitingMax: number;
  readonly #groupMax: number;
  #groupLimit: number;
  #all: WaitingTransaction[] = [];

  constructor({ waitingMax = 10_000, groupMax = 256 }: TransactionQueueOptions) {
    this.#waitingMax = waitingMax;
    this.#groupMax = groupMax;
    this.#groupLimit = groupMax;
  }

  get all(): readonly WaitingTransaction[] {
    return this.#all;
  }

  add(waiting: WaitingTransaction): void {
    if (this.#all.length >= this.#waitingMax) {
      throw new BusyError('waitingMax', `${this.#waitingMax} transactions are waiting already: try again later`);
    }
    this.#all.push(waiting);
  }

  remove(waiting: WaitingTransaction): void {
    const index = this.#all.indexOf(waiting);
    if (index >= 0) {
      this.#all.splice(index, 1);
    }
  }

  takeGroup(): readonly WaitingTransaction[] {
    const alone = this.#all.findIndex(({ isAlone }) => isAlone);
    return this.#all.splice(0, alone < 0 ? this.#groupLimit : Math.min(this.#groupLimit, Math.max(alone, 1)));
  }

  /** Before all that came later. Those that are over leave the line. */
  putBack(group: readonly WaitingTransaction[]): void {
    this.#all = [...group, ...this.#all].filter(({ isOver }) => !isOver);
  }

  /** Groups are half as large as this one until `noteKept`. */
  putBackHalved(group: readonly WaitingTransaction[]): void {
    this.putBack(group);
    this.#groupLimit = Math.ceil(group.length / 2);
  }

  noteKept(): void {
    this.#groupLimit = this.#groupMax;
  }

  reject(transactions: readonly WaitingTransaction[], error: unknown): void {
    for (const waiting of transactions) {
      waiting.end({ error });
    }
    this.#all = this.#all.filter(({ isOver }) => !isOver);
  }
}
