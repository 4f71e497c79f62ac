/** Real time, kept apart from the rest of the package. */
import { setTimeout as resolveLater } from 'node:timers/promises';

/** Resolves after so many milliseconds; with 0 after the event loop had its turn. */
export async function pause(milliseconds: number, signal?: AbortSignal): Promise<void> {
  await resolveLater(milliseconds, undefined, { signal });
}

/** Calls `action` after so many milliseconds, unless the function that it returns is called before. */
export function after(milliseconds: number, action: () => void): () => void {
  const timer = setTimeout(action, milliseconds);
  return () => clearTimeout(timer);
}

/** Milliseconds since some moment, which go on whatever is done to the clock. */
export function nowMs(): number {
  return performance.now();
}
