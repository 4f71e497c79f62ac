/** The real clock, timers and randomness. The rest of the package receives them as dependencies. */
import type { Clock, Random, Timers } from 'zlayer-consensus/ports';

export interface Ports {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly random: Random;
}

/** The longest delay that `setTimeout` accepts. */
const DELAY_MS_MAX = 0x7fff_ffff;

/** For nodes. These timers do not keep the process alive, because a running node already does. */
export const SYSTEM_PORTS: Ports = systemPorts('unref');

/** For clients. A client that waits for or holds a lock keeps its process alive, even while it is disconnected. */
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
