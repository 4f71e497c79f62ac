/** The real clock, timers and randomness. The rest of the package receives them as dependencies. */

import type { Clock, Random, Timers } from 'zlayer-consensus/ports';
import { backgroundTimers, systemClock, systemRandom, systemTimers } from 'zlayer-consensus/toolkit';

export interface Ports {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly random: Random;
}

/** For nodes. These timers do not keep the process alive, because a running node already does. */
export const SYSTEM_PORTS: Ports = Object.freeze({
  clock: systemClock,
  timers: backgroundTimers,
  random: systemRandom,
});

/** For clients. A client that waits for or holds a lock keeps its process alive, even while it is disconnected. */
export const CLIENT_PORTS: Ports = Object.freeze({ ...SYSTEM_PORTS, timers: systemTimers });
