/** Helpers for `AbortSignal`. */

interface SharedListener {
  readonly callbacks: Set<() => void>;
  readonly callAll: () => void;
}

const listeners = new WeakMap<AbortSignal, SharedListener>();

/**
 * Calls `onAbort` when the signal aborts, and returns a function that unregisters it. Each registration needs a
 * distinct `onAbort` function.
 *
 * All registrations on a signal share one event listener. Node.js scans a signal's listeners whenever one is added or
 * removed, so separate listeners would take minutes when 20,000 calls in flight use the same signal.
 */
export function whenAborted(signal: AbortSignal, onAbort: () => void): () => void {
  const { callbacks, callAll } = listeners.get(signal) ?? listen(signal);
  callbacks.add(onAbort);
  return () => {
    const wasRegistered = callbacks.delete(onAbort);
    if (!wasRegistered || callbacks.size > 0) {
      return;
    }
    listeners.delete(signal);
    signal.removeEventListener('abort', callAll);
  };
}

/** Settles like `work`, or rejects with the signal's reason if the signal aborts first. `work` is not cancelled. */
export function abortable<T>(work: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (signal === undefined) {
    return work;
  }
  return new Promise<T>((resolve, reject) => {
    const stopListening = whenAborted(signal, () => reject(signal.reason));
    work.then(resolve, reject).finally(stopListening);
    if (signal.aborted) {
      reject(signal.reason);
    }
  });
}

function listen(signal: AbortSignal): SharedListener {
  const callbacks = new Set<() => void>();
  const callAll = (): void => {
    for (const onAbort of callbacks) {
      onAbort();
    }
  };
  const listener = { callbacks, callAll };
  listeners.set(signal, listener);
  signal.addEventListener('abort', callAll, { once: true });
  return listener;
}
