/** Observes the global functions that return different results on each machine, during a synchronous call. */

const TIME = 'use context.timeMs';
const RANDOM = "use context.random() in a command, or seededRandom(context) of 'zlayer-consensus/app'";
const ID = "use context.uuid() in a command, or seededRandom(context).uuid() of 'zlayer-consensus/app'";
const TIMER = "use context.schedule() in a command of 'zlayer-consensus/app'";

type Watched = readonly [owner: object, property: string, name: string, advice: string];

/**
 * Calls `onUse` before each use of the clock, randomness or timers, until the returned function is called. Unless
 * `onUse` throws, the functions behave as usual. A reference that was taken earlier, as by an `import`, is not watched.
 */
export function watchGlobals(
  { watchesTimers }: { readonly watchesTimers: boolean },
  onUse: (name: string, advice: string) => void,
): () => void {
  const timers = watchesTimers ? ['setTimeout', 'setInterval', 'setImmediate'] : [];
  const watched: readonly Watched[] = [
    [Date, 'now', 'Date.now()', TIME],
    [globalThis, 'Date', 'new Date()', 'use new Date(context.timeMs)'],
    [performance, 'now', 'performance.now()', TIME],
    [Math, 'random', 'Math.random()', RANDOM],
    [crypto, 'randomUUID', 'crypto.randomUUID()', ID],
    [crypto, 'getRandomValues', 'crypto.getRandomValues()', RANDOM],
    ...timers.map((name): Watched => [globalThis, name, `${name}()`, TIMER]),
  ];
  let isWatching = true;
  const restorers = watched.map(([owner, property, name, advice]) =>
    intercept(owner, property, (isDeterministic) => isWatching && !isDeterministic && onUse(name, advice)),
  );
  return () => {
    isWatching = false;
    for (const restore of restorers) {
      restore();
    }
  };
}

/** Does nothing if the property cannot be replaced, as with `--frozen-intrinsics`. */
function intercept(owner: object, property: string, onCall: (isDeterministic: boolean) => unknown): () => void {
  const own = Object.getOwnPropertyDescriptor(owner, property);
  const original: unknown = Reflect.get(owner, property);
  if (typeof original !== 'function') {
    return () => undefined;
  }
  const proxy: object = new Proxy(original, {
    apply(target, self, args) {
      onCall(false);
      return Reflect.apply(target, self, args);
    },
    // Only `Date` is a constructor, and it reads the clock only if it gets no argument.
    construct(target, args, newTarget) {
      onCall(args.length > 0);
      return Reflect.construct(target, args, newTarget === proxy ? target : newTarget);
    },
  });
  Reflect.defineProperty(owner, property, { value: proxy, configurable: true, writable: true });
  return () =>
    own === undefined ? Reflect.deleteProperty(owner, property) : Reflect.defineProperty(owner, property, own);
}
