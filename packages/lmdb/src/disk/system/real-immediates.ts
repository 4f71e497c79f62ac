/** Keeps LMDB writing under the fake timers of a test. */

import { setImmediate } from 'node:timers';

/** The `lmdb` package starts a commit with the global `setImmediate`, whose callback fake timers would never call. */
export function withRealImmediates<T>(queueWrites: () => T): T {
  const current = globalThis.setImmediate;
  globalThis.setImmediate = setImmediate;
  try {
    return queueWrites();
  } finally {
    globalThis.setImmediate = current;
  }
}
