/** Repeats the calls to a backup store that fail or stall, and tells an unreadable object from an outage. */
import { TimeoutError } from 'zlayer-consensus';
import type { Timers } from 'zlayer-consensus/ports';
import { abortable, whenAborted } from 'zlayer-consensus/toolkit';
import { DamagedObjectError, foldersBeside, getObject, lastIndexInKey } from './format.ts';
import { startStallTimer } from './stall-timer.ts';
import { type BackupStore, DirectoryStore } from './store.ts';

export interface RetryOptions {
  /** The pause before the first retry. It doubles with each further attempt, up to eight times this value. */
  readonly firstPauseMs: number;
  readonly pause: (durationMs: number, signal?: AbortSignal) => Promise<void>;
  /** Holds the latest error of each call that is being repeated. */
  readonly failures?: Set<Failure>;
  /** If set, an attempt ends after `STALL_LIMIT_MS` without progress. */
  readonly timers?: Pick<Timers, 'setTimer'> | undefined;
}

interface Failure {
  readonly method: keyof BackupStore;
  error: unknown;
}

/** How long an attempt may make no progress. It is shorter than the time for which the leader keeps its log. */
export const STALL_LIMIT_MS = 300_000;

/**
 * The maximum number of attempts of one call. They take about 26 seconds with `RETRY_PAUSE_MS`. The limit keeps a
 * database snapshot that is being uploaded from staying open forever.
 */
const ATTEMPTS = 16;
export const RETRY_PAUSE_MS = 250;
const PAUSE_FACTOR_MAX = 8;
/** How often an object must fail between two successful reads of other objects before it counts as damaged. */
const CONFIRMATIONS = 2;

/**
 * Returns a store that retries failed calls, except after errors such as wrong credentials (see `isRefusal`). Retrying
 * is safe, because all calls are idempotent. Its `get` throws a `DamagedObjectError` for an object that keeps failing
 * while the store delivers others.
 */
export function withRetries(store: BackupStore, { firstPauseMs, pause, failures, timers }: RetryOptions): BackupStore {
  /** `call` gets a store that makes single attempts. So does `lastResort`, which runs once they have all failed. */
  async function retry<T>(
    method: keyof BackupStore,
    signal: AbortSignal | undefined,
    call: (once: BackupStore) => Promise<T>,
    lastResort: (once: BackupStore, error: unknown) => Promise<T> = (_once, error) => Promise.reject(error),
  ): Promise<T> {
    const failure: Failure = { method, error: null };
    const report = (error: unknown): void => {
      failure.error = error;
      failures?.add(failure);
    };
    const once = timers === undefined ? store : withStallLimit(store, timers, report);
    try {
      for (let attempt = 1; ; attempt += 1) {
        try {
          return await call(once);
        } catch (error) {
          throwIfFinal(error, signal);
          if (attempt === ATTEMPTS) {
            return await lastResort(once, error);
          }
          report(error);
          const factor = Math.min(2 ** (attempt - 1), PAUSE_FACTOR_MAX);
          await pause(firstPauseMs * factor, signal);
        }
      }
    } finally {
      failures?.delete(failure);
    }
  }
  return {
    put: (key, bytes, signal) => retry('put', signal, (once) => once.put(key, bytes, signal)),
    get: (key, signal) =>
      retry(
        'get',
        signal,
        (once) => once.get(key, signal),
        (once, error) => getBetweenOthers(once, key, signal, error),
      ),
    delete: (keys, signal) => retry('delete', signal, (once) => once.delete(keys, signal)),
    async *list(prefix, signal) {
      yield* await retry('list', signal, (once) => collect(once.list(prefix, signal)));
    },
  };
}

/** Returns a store that abandons stalled calls. A call of a `DirectoryStore` is only reported, and is still awaited. */
function withStallLimit(
  store: BackupStore,
  timers: Pick<Timers, 'setTimer'>,
  report: (error: unknown) => void,
): BackupStore {
  async function limit<T>(
    method: keyof BackupStore,
    signal: AbortSignal | undefined,
    call: (signal: AbortSignal, onProgress: () => void) => Promise<T>,
  ): Promise<T> {
    signal?.throwIfAborted();
    const controller = new AbortController();
    const stopListening = signal && whenAborted(signal, () => controller.abort(signal.reason));
    const timeout = new AbortController();
    const timer = startStallTimer(timers, STALL_LIMIT_MS, () => {
      const outcome = 'it made no progress in that time, but may still take effect';
      const error = new TimeoutError(`the backup store's ${method}`, STALL_LIMIT_MS, outcome);
      report(error);
      if (!(store instanceof DirectoryStore)) {
        timeout.abort(error);
        controller.abort(error);
      }
    });
    try {
      const result = call(controller.signal, () => timer.restart(STALL_LIMIT_MS));
      return await abortable(Promise.resolve(result), timeout.signal);
    } finally {
      timer.stop();
      stopListening?.();
    }
  }
  return {
    put: (key, bytes, signal) => limit('put', signal, (own, onProgress) => store.put(key, bytes, own, onProgress)),
    get: (key, signal) => limit('get', signal, (own, onProgress) => store.get(key, own, onProgress)),
    delete: (keys, signal) => limit('delete', signal, (own) => store.delete(keys, own)),
    async *list(prefix, signal) {
      yield* await limit('list', signal, (own, onProgress) => collect(store.list(prefix, own), onProgress));
    },
  };
}

/**
 * Decides about an object whose downloads have all failed. A store that finds damage on its own disks reports an error
 * or breaks off the body, just as in an outage. So the object is tried again between reads of other objects. One such
 * read would not be enough, because an outage may have ended just before it.
 * @throws DamagedObjectError if only this object fails; otherwise the error of the store
 */
async function getBetweenOthers(
  store: BackupStore,
  key: string,
  signal: AbortSignal | undefined,
  firstError: unknown,
): Promise<Uint8Array | null> {
  let lastError = firstError;
  for (let failedCount = 0; ; failedCount += 1) {
    const isWorking = !isThrottling(lastError) && (await canReadAnother(store, key, signal));
    if (!isWorking) {
      throw lastError;
    }
    if (failedCount === CONFIRMATIONS) {
      const message = `the backup is corrupt: the store delivers other objects, but not ${key} (${String(lastError)})`;
      throw new DamagedObjectError(key, message);
    }
    try {
      return await store.get(key, signal);
    } catch (error) {
      throwIfFinal(error, signal);
      lastError = error;
    }
  }
}

/**
 * True if the store delivers an intact object other than `key`. A listing, or the response for a missing key, would
 * prove too little: a store can serve both from its index while its data is unreachable.
 */
async function canReadAnother(store: BackupStore, key: string, signal: AbortSignal | undefined): Promise<boolean> {
  const toNull = (error: unknown): null => {
    throwIfFinal(error, signal);
    return null;
  };
  for (const folder of foldersBeside(key)) {
    const keys = await collect(store.list(folder, signal)).catch(toNull);
    if (keys === null) {
      return false;
    }
    // Try the newest and the oldest, which are the least likely to share a damaged disk.
    const indexOf = (each: string): number => lastIndexInKey(each) ?? 0;
    const others = keys.filter((each) => each !== key).sort((left, right) => indexOf(left) - indexOf(right));
    for (const other of new Set([...others.slice(-1), ...others.slice(0, 1)])) {
      const body = await getObject(store, other, signal).catch(toNull);
      if (body !== null) {
        return true;
      }
    }
  }
  return false;
}

async function collect(listing: AsyncIterable<string>, onKey?: () => void): Promise<string[]> {
  const keys: string[] = [];
  for await (const key of listing) {
    keys.push(key);
    onKey?.();
  }
  return keys;
}

/** Throws `error` if the call must not be repeated. */
function throwIfFinal(error: unknown, signal: AbortSignal | undefined): void {
  if (signal?.aborted || isRefusal(error)) {
    throw error;
  }
}

/** True if the store asks for fewer requests. Amazon S3 does so per prefix, while it serves the others as usual. */
export function isThrottling(error: unknown): boolean {
  return Object(error).name === 'SlowDown' || httpStatusOf(error) === 429;
}

/** Returns the status of the response that caused an error of the AWS client, or `NaN`. */
function httpStatusOf(error: unknown): number {
  const { $metadata: metadata } = Object(error);
  return Number(Object(metadata)['httpStatusCode']);
}

/** True for wrong credentials, or a wrong region or location, which the user should learn at once. */
function isRefusal(error: unknown): boolean {
  const { code, name } = Object(error);
  return (
    ['EACCES', 'EPERM', 'EROFS', 'ENOTDIR'].includes(String(code)) ||
    ['CredentialsProviderError', 'AuthorizationHeaderMalformed'].includes(String(name)) ||
    [301, 401, 403, 404].includes(httpStatusOf(error))
  );
}
