/** The real timers and randomness, kept apart from the rest of the package. */
import { randomBytes } from 'node:crypto';
import { setImmediate, setTimeout } from 'node:timers/promises';

/** Calls again and again until it is taken back. Keeps no process alive. */
export function every(intervalMs: number, callback: () => void): () => void {
  const timer = setInterval(callback, intervalMs).unref();
  return () => clearInterval(timer);
}

/** Lets the event loop do what waits. */
export async function nextTurn(): Promise<void> {
  await setImmediate();
}

export async function pause(durationMs: number): Promise<void> {
  await setTimeout(durationMs);
}

/** Calls when all that has arrived was read. `process.nextTick` is too early: HTTP/2 runs those after each request. */
export function afterThisTurn(callback: () => void): void {
  globalThis.setImmediate(callback);
}

/** Positive, of 63 bits: nobody else has it. */
export function randomId(): bigint {
  return BigInt.asUintN(63, randomBytes(8).readBigUInt64BE(0)) || 1n;
}
