/** The real clock, timers and randomness, kept apart from the rest of the package. */
import type { Clock, Random, Timers } from 'zlayer-consensus';

export interface Ports {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly random: Random;
}

/** The longest delay the platform takes. */
const DELAY_MS_MAX = 0x7fff_ffff;

/** These timers keep no process alive: the node does that, as long as it runs. */
export const SYSTEM_PORTS: Ports = systemPorts('unref');

/** A client that waits or holds something keeps its process alive, also while it has no connection. */
export const CLIENT_PORTS: Ports = systemPorts('ref');

function systemPorts(hold: 'ref' | 'unref'): Ports {
  return Object.freeze({
    clock: { nowMs: () => performance.now(), wallMs: () => Date.now() },
    timers: {
      setTimer(delayMs, callback) {
        const timer = setTimeout(callback, Math.min(Math.max(delayMs, 0), DELAY_MS_MAX))[hold]();
        return { cancel: () => clearTimeout(timer) };
      },
      scheduleImmediate: (callback) => void setImmediate(callback),
    },
    random: { next: () => Math.random(), uniqueId: () => crypto.randomUUID() },
  } satisfies Ports);
}
