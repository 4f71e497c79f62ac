/**
 * One listener of each signal, for all calls that share it: Node.js looks at every listener that a signal has for each one
 * that comes or goes, which takes minutes when 20,000 calls under way have the same signal.
 */

interface SharedListener {
  readonly calls: Set<() => void>;
  readonly tellAll: () => void;
}

const listeners = new WeakMap<AbortSignal, SharedListener>();

/** Calls `onAbort`, a function of this call alone, when the signal aborts. Returns what ends that. */
export function whenAborted(signal: AbortSignal, onAbort: () => void): () => void {
  const { calls, tellAll } = listeners.get(signal) ?? listen(signal);
  calls.add(onAbort);
  return () => {
    if (!calls.delete(onAbort) || calls.size > 0) {
      return;
    }
    listeners.delete(signal);
    signal.removeEventListener('abort', tellAll);
  };
}

function listen(signal: AbortSignal): SharedListener {
  const calls = new Set<() => void>();
  const tellAll = (): void => {
    for (const onAbort of calls) {
      onAbort();
    }
  };
  const listener = { calls, tellAll };
  listeners.set(signal, listener);
  signal.addEventListener('abort', tellAll, { once: true });
  return listener;
}
