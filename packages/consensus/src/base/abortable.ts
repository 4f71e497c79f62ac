/** Waiting that ends when a signal says so. */
/** Settles as `work` does, or rejects with the signal's reason. `work` itself goes on. */
export async function abortable<T>(work: Promise<T>, signal: AbortSignal): Promise<T> {
  return await new Promise<T>((resolve, reject) => {
    const onAbort = (): void => reject(signal.reason);
    const release = (): void => signal.removeEventListener('abort', onAbort);
    signal.addEventListener('abort', onAbort, { once: true });
    work.then(resolve, reject).finally(release);
    if (signal.aborted) {
      onAbort();
    }
  });
}
