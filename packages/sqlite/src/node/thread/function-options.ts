/**
 * Passes options that are functions, such as a rotating `authToken`, to the consensus thread. A function cannot be sent
 * to a worker, and the worker must not wait for the application. So the application's thread calls each function at
 * intervals, and the worker gets a stand-in function that returns the latest result or throws the latest error.
 */
import type { CommonNodeOptions } from 'zlayer-consensus';
import { after } from '../../system/pause.ts';

const REFRESH_INTERVAL_MS = 1000;

type Credentialed = Pick<CommonNodeOptions, 'credentials'>;

/**
 * The result or error of a function. For the option `credentials`, `tokens` holds the outcome of each credential's
 * token function, by the name of the credential.
 */
type Outcome = { readonly value: unknown; readonly tokens?: Outcomes } | { readonly failure: string };

/** Outcomes by the name of their option or credential. */
export type Outcomes = Readonly<Record<string, Outcome>>;

/** Calls every option that is a function, and every token function in `credentials`. */
export function callFunctions({ credentials, ...others }: Credentialed): Outcomes {
  const outcomes = callEach(Object.entries(others));
  const hasFunctions = Object.values(credentials ?? {}).some((credential) => typeof credential?.token === 'function');
  if (typeof credentials === 'function' || hasFunctions) {
    return { ...outcomes, credentials: attempt(() => callCredentials(credentials)) };
  }
  return outcomes;
}

/** Calls the values that are functions, and skips the others. */
function callEach(entries: readonly (readonly [string, unknown])[]): Outcomes {
  const outcomes: [string, Outcome][] = [];
  for (const [name, value] of entries) {
    if (typeof value === 'function') {
      outcomes.push([name, attempt(() => ({ value: value() }))]);
    }
  }
  return Object.fromEntries(outcomes);
}

function attempt(call: () => Outcome): Outcome {
  try {
    return structuredClone(call());
  } catch (error) {
    return { failure: String(error) };
  }
}

/**
 * Evaluates the option `credentials`. Each token has a separate outcome, so that a failing token function does not lock
 * out the holders of other credentials.
 */
function callCredentials(credentials: Credentialed['credentials']): Outcome {
  const current = typeof credentials === 'function' ? credentials() : credentials;
  const entries = Object.entries(current ?? {});
  // An invalid result is passed on as it is, for the library to reject.
  const isRecord = typeof current === 'object' && !Array.isArray(current);
  if (entries.length === 0 || !isRecord) {
    return { value: current };
  }
  const tokens = callEach(entries.map(([name, credential]) => [name, credential?.token]));
  const plain = entries.map(([name, credential]) => {
    const hasTokenFunction = Object.hasOwn(tokens, name);
    const copy = attempt(() => ({ value: hasTokenFunction ? { ...credential, token: null } : credential }));
    // A credential that cannot be copied, such as one with a promise for a token, is invalid.
    return [name, 'value' in copy ? copy.value : { role: String(credential.role), token: null }];
  });
  return { value: Object.fromEntries(plain), tokens };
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

/**
 * Returns a stand-in for each option that is a function. The stand-in returns or throws the outcome that `latest` has
 * for that option.
 */
export function standIns(latest: () => Outcomes): Record<string, () => unknown> {
  return Object.fromEntries(Object.keys(latest()).map((name) => [name, () => repeat(latest()[name])]));
}

function repeat(outcome: Outcome | undefined): unknown {
  if (outcome === undefined || 'failure' in outcome) {
    throw new Error(outcome?.failure);
  }
  const { value, tokens } = outcome;
  if (tokens === undefined) {
    return value;
  }
  const credentials: Record<string, unknown> = { ...Object(value) };
  for (const [name, token] of Object.entries(tokens)) {
    credentials[name] = { ...Object(credentials[name]), token: () => repeat(token) };
  }
  return credentials;
}
