/** Logs why TLS handshakes fail. The other end often sees only a closed connection. */
import type { Socket } from 'node:net';
import type { Server, TLSSocket } from 'node:tls';
import type { Timers } from '../../../base/ports/clock.ts';
import type { Logger } from '../../../base/ports/telemetry.ts';
import { backgroundTimers } from '../../../base/system/system-ports.ts';

/** Anyone who reaches the port can cause a refusal, so each reason is logged at most once in this time. */
export const REFUSAL_LOG_INTERVAL_MS = 10_000;

/** Logs the first refusal for each reason at once, and then the number of further ones at intervals. */
export function logRefusedHandshakes(
  server: Server,
  { logger, timers = backgroundTimers }: { readonly logger: Pick<Logger, 'warn'>; readonly timers?: Timers },
): void {
  // The refusals that are not logged yet. The keys are error codes, so their number is limited.
  const counts = new Map<string, number>();
  const startInterval = (reason: string): void => {
    counts.set(reason, 0);
    timers.setTimer(REFUSAL_LOG_INTERVAL_MS, () => {
      const count = counts.get(reason) ?? 0;
      counts.delete(reason);
      if (count > 0) {
        logger.warn({ reason, count }, `${nameOf(server)} refused ${count} more TLS handshakes: ${reason}`);
        startInterval(reason);
      }
    });
  };
  // A closed socket has no address, so read it when the connection is accepted.
  const addresses = new WeakMap<object, string | undefined>();
  server.on('connection', (socket: Socket) => addresses.set(socket, socket.remoteAddress));
  server.on('tlsClientError', (error, socket) => {
    const reason = reasonOf(error, socket);
    if (reason === null) {
      return;
    }
    const count = counts.get(reason);
    if (count === undefined) {
      // The undocumented `_parent` is the TCP socket.
      const address = addresses.get(Reflect.get(socket, '_parent')) ?? 'an unknown address';
      logger.warn({ reason }, `${nameOf(server)} refused a TLS handshake from ${address}: ${reason}`);
      startInterval(reason);
    } else {
      counts.set(reason, count + 1);
    }
  });
}

/** Returns `null` if the other end only closed the connection, as a health check does. */
function reasonOf({ code }: NodeJS.ErrnoException, { authorizationError }: TLSSocket): string | null {
  // Node.js reports a certificate that it has rejected as a reset connection.
  if (authorizationError) {
    return `its certificate was rejected (${authorizationError})`;
  }
  return code === 'ECONNRESET' ? null : (code ?? 'unknown error');
}

function nameOf(server: Server): string {
  const address = server.address() ?? 'a closed port';
  return typeof address === 'string' ? address : `port ${address.port}`;
}
