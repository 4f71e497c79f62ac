/**
 * Limits the connections of a server that are not yet authenticated: how many there are, how long they stay open, and
 * how many bytes they send.
 */
import type { Server, Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import type { Timers } from '../../../base/ports/clock.ts';
import type { Observer } from '../../../base/ports/telemetry.ts';
import { backgroundTimers } from '../../../base/system/system-ports.ts';

/** The maximum time from accepting a connection until its caller is authenticated, including the TLS handshake. */
export const UNAUTHENTICATED_TIMEOUT_MS = 10_000;

/**
 * The maximum number of unauthenticated connections. When another arrives, the oldest is closed, so that a node can
 * still get through.
 */
export const UNAUTHENTICATED_CONNECTIONS_MAX = 512;

/** The bytes that a connection may send before its caller is authenticated. Checked once per second. */
export const UNAUTHENTICATED_BYTES_MAX: number = 64 * 1024;

const CHECK_INTERVAL_MS = 1000;

interface Waiting {
  /** The TCP socket at first, and the TLS socket once a TLS handshake is complete. */
  socket: Socket;
  /**
   * How long the connection has been unauthenticated. Each check adds `CHECK_INTERVAL_MS` instead of reading the clock,
   * so the time during which the process was suspended does not count.
   */
  waitedMs: number;
}

/** The function that removes each waiting socket from the limits of its server. */
const releases = new WeakMap<Duplex, () => void>();

/** Exempts a connection from the limits, because its caller is authenticated. */
export function markAuthenticated(socket: Duplex): void {
  releases.get(socket)?.();
  releases.delete(socket);
}

/** Applies the limits to every connection of a TCP, TLS or HTTP server until it is passed to `markAuthenticated`. */
export function limitConnections(
  server: Server,
  { timers = backgroundTimers, observer }: { readonly timers?: Timers; readonly observer?: Observer } = {},
): void {
  // The unauthenticated connections, oldest first. They are keyed by addresses and port, which a TLS socket shares with
  // the TCP socket below it.
  const waiting = new Map<string, Waiting>();
  const keyOf = (socket: Socket): string => `${socket.localAddress} ${socket.remoteAddress} ${socket.remotePort}`;
  const release = (key: string, entry: Waiting): void => {
    if (waiting.get(key) === entry) {
      waiting.delete(key);
    }
  };
  const close = (key: string): void => {
    waiting.get(key)?.socket.destroy();
    waiting.delete(key);
    observer?.count('http.rejected.connection', 1);
  };
  let isScheduled = false;
  const check = (): void => {
    for (const [key, entry] of waiting) {
      entry.waitedMs += CHECK_INTERVAL_MS;
      if (entry.waitedMs >= UNAUTHENTICATED_TIMEOUT_MS || entry.socket.bytesRead > UNAUTHENTICATED_BYTES_MAX) {
        close(key);
      }
    }
    isScheduled = false;
    schedule();
  };
  const schedule = (): void => {
    if (!isScheduled && waiting.size > 0) {
      isScheduled = true;
      timers.setTimer(CHECK_INTERVAL_MS, check);
    }
  };
  server.prependListener('connection', (socket: Socket) => {
    const key = keyOf(socket);
    const entry = { socket, waitedMs: 0 };
    const [oldest] = waiting.keys();
    if (oldest !== undefined && waiting.size >= UNAUTHENTICATED_CONNECTIONS_MAX) {
      close(oldest);
    }
    waiting.set(key, entry);
    releases.set(socket, () => release(key, entry));
    socket.once('close', () => release(key, entry));
    schedule();
  });
  server.prependListener('secureConnection', (socket: Socket) => {
    const key = keyOf(socket);
    const entry = waiting.get(key);
    if (entry !== undefined) {
      entry.socket = socket;
      releases.set(socket, () => release(key, entry));
    }
  });
}
