/** Calls that a member answers before it stops. Others, such as watches and locks, last as long as their clients like. */
import { every } from '../system/timers.ts';
import type { MethodDescription } from '../wire/schema.ts';

const WAITING_FOR_OTHERS = new Set(['/v3lockpb.Lock/Lock', '/v3electionpb.Election/Campaign']);

export class ShortCalls {
  #count = 0;
  readonly #waiting = new Set<() => void>();

  /** Counts it, if it is a short one, until its answer has left. */
  add(
    { path, isResponseStream }: MethodDescription,
    answer: { on(event: 'close', listener: () => void): unknown },
  ): void {
    if (!isResponseStream && !WAITING_FOR_OTHERS.has(path)) {
      this.#count += 1;
      answer.on('close', this.#onClose);
    }
  }

  /** Resolves when there are none, or the time is over. */
  async whenAnswered(timeoutMs: number): Promise<void> {
    if (this.#count > 0) {
      const { promise, resolve } = Promise.withResolvers<void>();
      this.#waiting.add(resolve);
      await promise.finally(every(timeoutMs, resolve));
    }
  }

  readonly #onClose = (): void => {
    this.#count -= 1;
    if (this.#count === 0) {
      for (const resolve of this.#waiting) {
        resolve();
      }
    }
  };
}
