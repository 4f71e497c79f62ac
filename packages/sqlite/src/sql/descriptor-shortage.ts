/**
 * Handles a process that is out of file descriptors. A burst of connections to the application's own server can cause
 * that, so it must not stop the node: idle connections are closed, and work is postponed or only its caller fails.
 */
import { BusyError } from 'zlayer-consensus';
import { checkDescriptors } from 'zlayer-consensus/toolkit';
import { closeAllIdle } from './idle-connections.ts';
import { primaryCodeOf } from './result-codes.ts';

const SQLITE_CANTOPEN = 14;

/** The cause and the remedy, for the message of an error. */
export const DESCRIPTOR_SHORTAGE =
  'the process has too many files open; raise its limit, or limit the connections of its servers, and retry';

/**
 * The errors that `relieveShortage` has recognized. An error can pass several handlers, and once the first has freed
 * descriptors, the others could no longer tell why SQLite has failed to open a file.
 */
const shortages = new WeakSet<object>();

/**
 * If `error`, which was thrown just now, is caused by a lack of file descriptors, closes the idle connections of this
 * thread and returns true.
 */
export function relieveShortage(error: unknown): boolean {
  const isShortage = shortages.has(Object(error)) || isDescriptorShortage(error);
  if (isShortage) {
    shortages.add(Object(error));
    closeAllIdle();
  }
  return isShortage;
}

function isDescriptorShortage(error: unknown): boolean {
  const { code, errcode } = Object(error);
  if (code === 'EMFILE' || code === 'ENFILE') {
    return true;
  }
  // SQLite does not say why it cannot open a file.
  return primaryCodeOf(errcode) === SQLITE_CANTOPEN && !hasFreeDescriptors();
}

/** Returns the probable cause of a timeout that has just occurred, if the process lacks file descriptors. Otherwise null. */
export function describeShortageNow(): string | null {
  return hasFreeDescriptors() ? null : DESCRIPTOR_SHORTAGE;
}

function hasFreeDescriptors(): boolean {
  try {
    checkDescriptors();
    return true;
  } catch {
    return false;
  }
}

/** Runs work that can be postponed. Returns false if it has failed for lack of file descriptors. */
export function tryWithDescriptors(action: () => void): boolean {
  try {
    action();
    return true;
  } catch (error) {
    const isShortage = relieveShortage(error);
    if (!isShortage) {
      throw error;
    }
    return false;
  }
}

/** Calls `open`. If that fails for lack of file descriptors, closes the idle connections and calls it once more. */
export function retryAfterShortage<T>(open: () => T): T {
  try {
    return open();
  } catch (error) {
    const isShortage = relieveShortage(error);
    if (!isShortage) {
      throw error;
    }
    return open();
  }
}

/**
 * Returns the error for a call that has failed with `error`, and has changed nothing: `BUSY` if the process lacks file
 * descriptors, and otherwise `error` itself.
 */
export function explainShortage(error: unknown): unknown {
  const isShortage = relieveShortage(error);
  if (!isShortage) {
    return error;
  }
  const busy = new BusyError('file-descriptors', `the call was not applied: ${DESCRIPTOR_SHORTAGE}`);
  return Object.assign(busy, { cause: error });
}
