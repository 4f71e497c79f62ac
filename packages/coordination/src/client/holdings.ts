/** What others wait for as long as this node has it. It is given back before the node stops. */
import { CoordinationError } from '../errors.ts';
import type { Lease } from '../lease/lease.ts';
import type { Ports } from '../system/system-ports.ts';

/** A task that does not mind its signal can't hold up the end for longer. */
const PATIENCE_MS = 10_000;

export class Holdings {
  readonly #stop = new AbortController();
  readonly #tasks = new Set<Promise<unknown>>();
  readonly #leases = new Set<Lease>();

  add(lease: Lease): void {
    this.#leases.add(lease);
    lease.signal.addEventListener('abort', () => this.#leases.delete(lease), { once: true });
  }

  /** Runs a task that gives back by itself what it holds, after its signal at the latest. */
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

  async end({ timers }: Pick<Ports, 'timers'>): Promise<void> {
    this.#stop.abort(new CoordinationError('CLOSED', 'this node or client is being stopped'));
    await new Promise<void>((resolve) => {
      const timer = timers.setTimer(PATIENCE_MS, resolve);
      void Promise.allSettled(this.#tasks).then(() => {
        timer.cancel();
        resolve();
      });
    });
    await Promise.all([...this.#leases].map((lease) => lease.end()));
  }
}
