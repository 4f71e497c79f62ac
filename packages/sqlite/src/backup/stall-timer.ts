import type { Timers } from 'zlayer-consensus/ports';

/** Limits the time for which a call makes no progress. */
export interface StallTimer {
  /** Starts the wait again, with this limit. It has no effect after `stop`, because an abandoned call may continue. */
  restart(limitMs: number): void;
  stop(): void;
}

/** Calls `onStall` unless the timer is restarted or stopped within its limit. */
export function startStallTimer(
  timers: Pick<Timers, 'setTimer'>,
  firstLimitMs: number,
  onStall: (limitMs: number) => void,
): StallTimer {
  const start = (limitMs: number) => timers.setTimer(limitMs, () => onStall(limitMs));
  let timer = start(firstLimitMs);
  let isStopped = false;
  return {
    restart(limitMs) {
      if (!isStopped) {
        timer.cancel();
        timer = start(limitMs);
      }
    },
    stop() {
      isStopped = true;
      timer.cancel();
    },
  };
}
