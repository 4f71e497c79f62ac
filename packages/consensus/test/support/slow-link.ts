/** A client's link of limited speed in virtual time, and callers that offer it a load. */
import { abortable } from '../../src/base/abort.ts';
import { ConsensusError } from '../../src/base/errors.ts';
import type { Clock, Timers } from '../../src/base/ports/clock.ts';
import type { Network } from '../../src/base/ports/network.ts';
import { sleep } from '../../src/base/retry.ts';
import { override } from './override.ts';

interface Time {
  readonly clock: Clock;
  readonly timers: Timers;
}

/** Passes requests on in order, at `bytesPerMs`. As in a socket, a request is delivered even if its caller has given up. */
export function withSlowLink(network: Network, { clock, timers }: Time, bytesPerMs: number): Network {
  let busyUntilMs = 0;
  return override(network, {
    connect(peer, events) {
      const connection = network.connect(peer, events);
      return override(connection, {
        request(request, { signal }) {
          busyUntilMs = Math.max(busyUntilMs, clock.nowMs()) + request.body.byteLength / bytesPerMs;
          const delivery = sleep(timers, busyUntilMs - clock.nowMs());
          return abortable(
            delivery.then(() => connection.request(request, { signal: new AbortController().signal })),
            signal,
          );
        },
      });
    },
  });
}

/** Callers that make three attempts of each write, unless one has a definite outcome. */
export class Callers {
  readonly #timers: Timers;
  readonly #write: () => Promise<unknown>;
  #successCount = 0;

  constructor(timers: Timers, write: () => Promise<unknown>) {
    this.#timers = timers;
    this.#write = write;
  }

  /** Starts writes at a steady rate, and resolves with the successes per second. */
  async offer(perSecond: number, seconds: number): Promise<number> {
    const before = this.#successCount;
    for (let count = 0; count < perSecond * seconds; count += 1) {
      void this.#call();
      await sleep(this.#timers, 1000 / perSecond);
    }
    return (this.#successCount - before) / seconds;
  }

  async #call(): Promise<void> {
    for (let attempt = 0; attempt < 3; attempt += 1) {
      try {
        await this.#write();
        this.#successCount += 1;
        return;
      } catch (error) {
        if (!ConsensusError.is(error) || !['INDETERMINATE', 'TIMEOUT'].includes(error.code)) {
          return;
        }
      }
    }
  }
}
