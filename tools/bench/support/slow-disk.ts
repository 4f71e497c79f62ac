/** A log whose disk is far slower than those of the others. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { LogStore } from 'zlayer-consensus/ports';

const SYNC_MS = 10;
const BYTES_PER_MS = 4000;

/** From now on an append takes 10 ms, and 4 MB take a second. */
export function slowDown(store: LogStore): void {
  const append = store.append.bind(store);
  let busyUntilMs = 0;
  store.append = async (entries) => {
    const nowMs = performance.now();
    const bytes = entries.reduce((sum, { payload }) => sum + payload.byteLength, 0);
    busyUntilMs = Math.max(busyUntilMs, nowMs) + bytes / BYTES_PER_MS;
    await Promise.all([append(entries), sleep(busyUntilMs - nowMs + SYNC_MS)]);
  };
}
