/**
 * Passes options that are functions, such as a rotating `authToken`, to the consensus thread. A function cannot be sent
 * to a worker, and the worker must not wait for the application. So the application's thread calls each function at
 * intervals, and the worker's stand-in repeats the latest outcome.
 */
import { after } from '../system/pause.ts';

export const REFRESH_INTERVAL_MS = 1000;

/** What each function returned or threw, by option name. */
export type Outcomes = Readonly<Record<string, { readonly value: unknown } | { readonly failure: string }>>;

/** Calls every option that is a function. */
export function callFunctions(options: object): Outcomes {
  const functions = Object.entries(options).filter(([, option]) => typeof option === 'function');
  return Object.fromEntries(
    functions.map(([name, option]) => {
      try {
        return [name, { value: structuredClone(option()) }];
      } catch (error) {
        return [name, { failure: String(error) }];
      }
    }),
  );
}

/** Passes new outcomes to `send` at intervals, until the returned function is called. */
export function refreshFunctions(options: object, send: (outcomes: Outcomes) => void): () => void {
  const refresh = (): void => {
    send(callFunctions(options));
    cancelTimer = after(REFRESH_INTERVAL_MS, refresh);
  };
  let cancelTimer = after(REFRESH_INTERVAL_MS, refresh);
  return () => cancelTimer();
}

/** Returns one function per option, which returns or throws as the original did according to `latest`. */
export function standIns(latest: () => Outcomes): Record<string, () => unknown> {
  const standIn = (name: string) => (): unknown => {
    const outcome = latest()[name];
    if (outcome === undefined || 'failure' in outcome) {
      throw new Error(outcome?.failure);
    }
    return outcome.value;
  };
  return Object.fromEntries(Object.keys(latest()).map((name) => [name, standIn(name)]));
}
