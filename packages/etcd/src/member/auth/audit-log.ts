/** Logs each administrative call with its user, client address and result. Rejected calls are logged too. */
import { types } from 'node:util';
import type { Logger } from 'zlayer-consensus';
import { systemClock } from 'zlayer-consensus/toolkit';

/** The request fields that are logged. This is an allowlist, so that a password is never logged. */
const LOGGED_FIELDS = new Set([
  ...['name', 'user', 'role', 'perm', 'permType', 'key', 'rangeEnd', 'revision'],
  ...['ID', 'peerURLs', 'isLearner', 'targetID', 'action', 'alarm', 'memberID'],
]);

/** The arguments in a line are truncated to this many characters. */
const ARGUMENTS_LENGTH_MAX = 200;

/** Rejections are logged at most once in this interval. The next line reports how many were suppressed. */
const REJECTION_INTERVAL_MS = 10_000;

export interface AuditedCall {
  readonly method: string;
  /** The IP address of the client. */
  readonly address: string;
}

export class AuditLog {
  readonly #logger: Logger;
  #nextRejectionAtMs = Number.NEGATIVE_INFINITY;
  #suppressedCount = 0;

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  /** Logs an administrative call. Returns the function that logs its result, a gRPC status name. */
  requested({ method, address }: AuditedCall, user: string, request: object): (result: string) => void {
    const caller = `${JSON.stringify(user)} at ${address}`;
    const call = `${method} ${JSON.stringify(loggedFieldsOf(request)).slice(0, ARGUMENTS_LENGTH_MAX)}`;
    this.#logger.info({ method, user, address }, `${caller} requested ${call}`);
    return (result) =>
      this.#logger.info({ method, user, address, result }, `${call}, requested by ${caller}, ended with ${result}`);
  }

  rejected({ method, address }: AuditedCall, reason: string): void {
    const nowMs = systemClock.nowMs();
    if (nowMs < this.#nextRejectionAtMs) {
      this.#suppressedCount += 1;
      return;
    }
    const suppressed = this.#suppressedCount;
    const others = suppressed === 0 ? '' : ` (and ${suppressed} other calls since the last report)`;
    this.#logger.warn({ method, address, suppressed }, `rejected ${method} from ${address}: ${reason}${others}`);
    this.#nextRejectionAtMs = nowMs + REJECTION_INTERVAL_MS;
    this.#suppressedCount = 0;
  }
}

function loggedFieldsOf(value: unknown): unknown {
  if (typeof value === 'bigint') {
    return `${value}`;
  }
  if (types.isUint8Array(value)) {
    return Buffer.from(value.subarray(0, ARGUMENTS_LENGTH_MAX)).toString();
  }
  if (typeof value !== 'object' || value === null || Array.isArray(value)) {
    return value;
  }
  const fields = Object.entries(value).filter(([name]) => LOGGED_FIELDS.has(name));
  return Object.fromEntries(fields.map(([name, field]) => [name, loggedFieldsOf(field)]));
}
