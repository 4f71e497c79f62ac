/** Watchers of the benchmark's keys, on a node or on clients. */
import { EventEmitter, once } from 'node:events';
import type { Watch } from 'zlayer-consensus';
import { keyOf } from './key-value.ts';

/** A node or a client. Its query is a key, and the result is that key's value. */
export interface WatchSource {
  query(key: string): Promise<unknown>;
  watchQuery(key: string): Watch<unknown>;
}

interface Watcher {
  readonly key: number;
  readonly watch: Watch<unknown>;
  value: unknown;
}

/**
 * Starts `count` watches that cycle through `keys` keys. Each source gets an equal share.
 * @returns A function that ends them once each has the current value of its key.
 */
export async function startWatchers(
  sources: readonly WatchSource[],
  count: number,
  keys: number,
): Promise<() => Promise<void>> {
  const progress = new EventEmitter();
  const watchers = sources.flatMap((source) =>
    Array.from({ length: count / sources.length }, (_, index): Watcher => {
      const key = index % keys;
      return { key, watch: source.watchQuery(keyOf(key)), value: undefined };
    }),
  );
  await Promise.all(
    watchers.map(async (watcher) => Object.assign(watcher, { value: (await watcher.watch.next()).value })),
  );
  const consumers = watchers.map(async (watcher) => {
    for await (const value of watcher.watch) {
      watcher.value = value;
      progress.emit('result');
    }
  });
  return async () => {
    const finals = await Promise.all(Array.from({ length: keys }, (_, key) => sources[0]?.query(keyOf(key))));
    for (const watcher of watchers) {
      while (watcher.value !== finals[watcher.key]) {
        await once(progress, 'result');
      }
    }
    await Promise.all([...consumers, ...watchers.map(({ watch }) => watch.return?.())]);
  };
}
