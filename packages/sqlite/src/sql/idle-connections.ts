/**
 * Limits the idle read connections of this thread, over all databases. A connection is kept because a new one must parse
 * the whole schema. But each holds file descriptors, the schema and up to 2 MB of cached pages.
 */
import { withoutCaller } from 'zlayer-consensus/toolkit';
import { after, nowMs } from '../system/pause.ts';

/** This many connections are kept for any length of time, unless the process runs out of file descriptors. */
export const IDLE_READERS_MIN = 16;
/**
 * The maximum number of idle connections. Concurrent transactions tend to end together, so with a lower limit than the
 * number that may be open, most of the next ones would have to open a connection.
 */
export const IDLE_READERS_MAX = 128;
/** The connections beyond `IDLE_READERS_MIN` are closed once they have been idle for this long. */
export const READER_IDLE_MS = 1000;

export interface IdleConnection {
  /** Closes the connection, and makes its owner forget it. */
  readonly close: () => void;
}

/** The time at which each connection became idle, oldest first. */
const idleSinceMs = new Map<IdleConnection, number>();
/** Cancels the timer for the oldest connection. There is a timer only while more than `IDLE_READERS_MIN` are idle. */
let cancelTimer: (() => void) | null = null;

/** Keeps a connection until `removeIdle`, or closes it when a limit requires that. */
export function addIdle(connection: IdleConnection): void {
  idleSinceMs.set(connection, nowMs());
  closeExpired();
}

/** Returns a connection to its owner, who uses or closes it. */
export function removeIdle(connection: IdleConnection): void {
  idleSinceMs.delete(connection);
  if (idleSinceMs.size <= IDLE_READERS_MIN) {
    cancelTimer?.();
    cancelTimer = null;
  }
}

/**
 * Call it before a file's only connection in use is opened. That one then replaces the oldest idle one, so that only concurrent
 * transactions raise the number of connections. Otherwise, reading 128 tenants in turn would leave 128 open.
 */
export function replaceOldestIdle(): void {
  const [oldest] = idleSinceMs.keys();
  if (oldest !== undefined && idleSinceMs.size >= IDLE_READERS_MIN) {
    close(oldest);
  }
}

export function closeAllIdle(): void {
  for (const connection of idleSinceMs.keys()) {
    close(connection);
  }
}

/** Closes the connections that exceed a limit, and sets the timer for the next one that will. */
function closeExpired(): void {
  for (const [oldest, sinceMs] of idleSinceMs) {
    if (idleSinceMs.size <= IDLE_READERS_MIN) {
      return;
    }
    const remainingMs = sinceMs + READER_IDLE_MS - nowMs();
    if (remainingMs > 0 && idleSinceMs.size <= IDLE_READERS_MAX) {
      cancelTimer ??= withoutCaller(() => after(remainingMs, onTimer));
      return;
    }
    close(oldest);
  }
}

function onTimer(): void {
  cancelTimer = null;
  closeExpired();
}

function close(connection: IdleConnection): void {
  removeIdle(connection);
  connection.close();
}
