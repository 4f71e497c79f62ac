/** The signals with which a process manager, a container runtime or Ctrl-C stops a process. */
const SIGNALS = ['SIGINT', 'SIGTERM'] as const;

/**
 * Shuts down gracefully on SIGINT or SIGTERM. The first signal calls `stop`, and then terminates the process as the
 * signal normally would. A second signal terminates it immediately. If the application has its own listener for the
 * signal, the application decides when the process exits.
 * @param stop Performs the shutdown. The process terminates whether it resolves or rejects.
 * @returns A function that removes the signal listeners.
 */
export function stopOnSignals(stop: () => Promise<void>): () => void {
  const listeners = SIGNALS.map((signal) => {
    const onSignal = (): void => {
      removeListeners();
      const end = (): void => {
        if (process.listenerCount(signal) === 0) {
          process.kill(process.pid, signal);
        }
      };
      stop().then(end, end);
    };
    process.on(signal, onSignal);
    return () => process.off(signal, onSignal);
  });
  const removeListeners = (): void => {
    for (const remove of listeners) {
      remove();
    }
  };
  return removeListeners;
}
