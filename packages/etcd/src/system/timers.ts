/** The real timers and randomness, isolated from the rest of the package. */
import { randomBytes } from 'node:crypto';
import { setImmediate } from 'node:timers/promises';
import { Slices, systemClock, systemTimers } from 'zlayer-consensus/toolkit';

/** Calls `callback` periodically without keeping the process alive. Returns a function that stops the timer. */
export function every(intervalMs: number, callback: () => void): () => void {
  const timer = setInterval(callback, intervalMs).unref();
  return () => clearInterval(timer);
}

/** Calls `callback` once, without keeping the process alive. Returns a function that cancels the timer. */
export function after(delayMs: number, callback: () => void): () => void {
  const timer = setTimeout(callback, delayMs).unref();
  return () => clearTimeout(timer);
}

const slices = new Slices(systemClock, systemTimers);

/**
 * Yields to the event loop. All callers share one time budget per turn, so a thousand long-running calls block the
 * event loop no longer than a single call does.
 */
export async function nextTurn(): Promise<void> {
  await setImmediate();
  await slices.whenInBudget();
}

/**
 * Calls `callback` after all pending I/O has been handled. `process.nextTick` would be too early, because Node.js runs
 * its callbacks after each HTTP/2 request.
 */
export function afterThisTick(callback: () => void): void {
  globalThis.setImmediate(callback);
}

/** Returns a random positive 63-bit ID. */
export function randomId(): bigint {
  return BigInt.asUintN(63, randomBytes(8).readBigUInt64BE(0)) || 1n;
}

/** Returns 256 random bits in hexadecimal. */
export function randomSecret(): string {
  return randomBytes(32).toString('hex');
}
