import { StoppedError } from 'zlayer-consensus';
import type { Lease } from '../lease/lease.ts';
import type { Ports } from '../system/system-ports.ts';

/** The maximum time that shutdown waits for a task that ignores its signal. */
const SHUTDOWN_GRACE_MS = 10_000;

export class HeldResources {
  readonly #stop = new AbortController();
  readonly #tasks = new Set<Promise<unknown>>();
  readonly #leases = new Set<Lease>();

  /** Tracks a lease until it is lost or its revocation has finished. */
  async track(lease: Lease): Promise<void> {
    const { signal } = lease;
    this.#leases.add(lease);
    if (!signal.aborted) {
      await new Promise((resolve) => signal.addEventListener('abort', resolve, { once: true }));
    }
    await lease.revocation;
    this.#leases.delete(lease);
  }

  /** Runs a task that releases its own leases. Its signal aborts with `signal` and at shutdown. */
  async run<T>(signal: AbortSignal | undefined, task: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const { signal: stop } = this.#stop;
    const running = task(AbortSignal.any(signal === undefined ? [stop] : [stop, signal]));
    this.#tasks.add(running);
    try {
      return await running;
    } finally {
      this.#tasks.delete(running);
    }
  }

  /** Aborts all tasks, waits for them, and ends all leases. Both waits are bounded, regardless of any TTL. */
  async end({ timers }: Pick<Ports, 'timers'>): Promise<void> {
    this.#stop.abort(new StoppedError(null, 'this node or client is shutting down'));
    await new Promise<void>((resolve) => {
      const timer = timers.setTimer(SHUTDOWN_GRACE_MS, resolve);
      void Promise.allSettled(this.#tasks).then(() => {
        timer.cancel();
        resolve();
      });
    });
    await Promise.all([...this.#leases].map((lease) => lease.end()));
  }
}
