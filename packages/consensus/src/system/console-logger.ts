/** A logger for people who watch a terminal: one line each, on the standard error output. */
import type { Logger } from '../ports/logger.ts';

/** Of the fields only the cause is shown, where the message leaves it out. */
function write({ error, reason }: { readonly error?: unknown; readonly reason?: unknown }, message: string): void {
  const cause = error instanceof Error ? error.message : reason;
  const isMissing = typeof cause === 'string' && !message.includes(cause);
  // It may hold what a stranger sent, which must not look like a line of its own.
  process.stderr.write(isMissing ? `${message}: ${cause.replaceAll(/\p{Cc}/gu, ' ')}\n` : `${message}\n`);
}

/** The default of `startNode`. */
export const consoleLogger: Logger = Object.freeze({ debug: () => undefined, info: write, warn: write, error: write });
