/**
 * Passes options that are functions, such as a rotating `authToken`, to the consensus thread. A function cannot be sent
 * to a worker, and the worker must not wait for the application. So the application's thread calls each function at
 * intervals, and the worker's stand-in repeats the latest outcome.
 */
import type { CommonNodeOptions } from 'zlayer-consensus';
import { after } from '../../sql/system/pause.ts';

const REFRESH_INTERVAL_MS = 1000;

type Credentialed = Pick<CommonNodeOptions, 'credentials'>;

/** The result or error of each function, by option name. */
export type Outcomes = Readonly<Record<string, { readonly value: unknown } | { readonly failure: string }>>;

/** Calls every option that is a function. */
export function callFunctions(options: Credentialed): Outcomes {
  const all = Object.entries({ ...options, credentials: withoutNestedFunctions(options.credentials) });
  const functions = all.filter((entry): entry is [string, () => unknown] => typeof entry[1] === 'function');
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

/** The token of a credential can be a function too. Such credentials become one function that returns plain data. */
function withoutNestedFunctions(credentials: Credentialed['credentials']): unknown {
  const hasFunctions = Object.values(credentials ?? {}).some((credential) => typeof credential?.token === 'function');
  if (credentials === undefined || (typeof credentials !== 'function' && !hasFunctions)) {
    return credentials;
  }
  return () => {
    const current = typeof credentials === 'function' ? credentials() : credentials;
    const entries = Object.entries(current ?? {});
    // An invalid result is passed on as it is, for the library to reject.
    if (!entries.some(([, credential]) => typeof credential?.token === 'function')) {
      return current;
    }
    return Object.fromEntries(
      entries.map(([name, credential]) => [
        name,
        typeof credential.token === 'function' ? { ...credential, token: credential.token() } : credential,
      ]),
    );
  };
}

/** Passes new outcomes to `send` at intervals, until the returned function is called. */
export function refreshFunctions(options: Credentialed, send: (outcomes: Outcomes) => void): () => void {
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
