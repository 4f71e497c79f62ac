/** Waits for stores and states that may never answer: a volume hangs, a connection to it is gone. */

import { StorageError } from '../base/errors.ts';
import type { SnapshotMeta } from '../core/message.ts';
import type { TimerHandle, Timers } from '../ports/clock.ts';
import type { StateMachine } from '../ports/state-machine.ts';

export interface PatienceParts {
  readonly timers: Timers;
  readonly config: { readonly storageTimeoutMs: number };
}

/** What may look at all of a snapshot or a log gets so many times `storageTimeoutMs`. */
export const FOR_ALL_DATA = 10;

/** The time is cut in so many parts: a process that stood still for hours, and goes on, has missed only one of them. */
const PARTS = 10;

/** @throws StorageError when `work` is not done within `times` the `storageTimeoutMs`; otherwise what it rejects with */
export async function answered<T>(parts: PatienceParts, what: string, work: Promise<T>, times: number = 1): Promise<T> {
  return await new Watch(parts, what, times).until(work);
}

/** As long as chunks are taken a state may be restored for hours. */
export async function restored(
  parts: PatienceParts & { readonly stateMachine: StateMachine<unknown, unknown> },
  { meta, codecId }: { readonly meta: SnapshotMeta; readonly codecId: string },
  chunks: AsyncIterable<Uint8Array>,
): Promise<void> {
  const watch = new Watch(parts, 'restore the state', FOR_ALL_DATA);
  const seen = async function* (): AsyncGenerator<Uint8Array, void> {
    for await (const chunk of chunks) {
      watch.begin();
      yield chunk;
    }
  };
  await watch.until(parts.stateMachine.restore(meta, codecId, seen()));
}

class Watch {
  readonly #parts: PatienceParts;
  readonly #what: string;
  readonly #timeoutMs: number;
  readonly #lost = Promise.withResolvers<never>();
  #partsLeft = PARTS;
  #timer: TimerHandle | null = null;

  constructor(parts: PatienceParts, what: string, times: number) {
    this.#parts = parts;
    this.#what = what;
    this.#timeoutMs = times * parts.config.storageTimeoutMs;
  }

  /** There was a sign of life. */
  begin(): void {
    this.#partsLeft = PARTS;
  }

  async until<T>(work: Promise<T>): Promise<T> {
    this.#wait();
    try {
      return await Promise.race([work, this.#lost.promise]);
    } finally {
      this.#timer?.cancel();
    }
  }

  #wait(): void {
    this.#timer = this.#parts.timers.setTimer(this.#timeoutMs / PARTS, () => {
      this.#partsLeft -= 1;
      if (this.#partsLeft > 0) {
        this.#wait();
      } else {
        this.#lost.reject(lostError(this.#what, this.#timeoutMs));
      }
    });
  }
}

export function lostError(what: string, ms: number): StorageError {
  const cure = 'the volume hangs, or its connection is gone; see to it, then start the process again';
  return new StorageError(`no answer for ${ms} ms to the call to ${what} (storageTimeoutMs): ${cure}`);
}
