/** Idempotency keys: the outcome of a command is stored under its key, and a repeated call receives that outcome. */

import { createHash } from 'node:crypto';
import { type ApplyContext, FailedRequest, isLocalFailure } from '../../base/ports/apply-function.ts';
import type { LogId } from '../../core/ids.ts';
import type { Registry } from './registry.ts';
import type { Idempotency } from './requests.ts';
import type { AppResponse } from './result.ts';
import { checkKey, firstRow, KEYS, type Packed, pack, type Tables, unpack } from './tables.ts';

/** A larger result is not retained. A repeated call is still not applied, and fails with `INDETERMINATE`. */
const RETAINED_RESULT_BYTES_MAX = 64 * 1024;

/** Each new key removes at most this many old ones, so the table shrinks without a pause and without a timer. */
const REMOVALS_PER_KEY = 4;

/** @throws TypeError for an invalid key */
export function idempotencyOf({ limits }: Registry, command: string, key: unknown, given: unknown): Idempotency {
  checkKey('idempotencyKey', key);
  const fingerprint = createHash('sha256').update(textOf(given)).digest().toString('base64url', 0, 12);
  return { key: `${command}/${key}`, fingerprint, retentionMs: limits.keyRetentionMs, maxKeys: limits.maxKeys };
}

/** An input need not be plain data before it is parsed: Fastify's parameters are a class instance, for example. */
function textOf(given: unknown): string {
  try {
    return pack(given);
  } catch {
    return String(JSON.stringify(given, (_name, value) => (typeof value === 'bigint' ? String(value) : value)));
  }
}

/** Returns the stored outcome for the key. If there is none, calls `run` and stores its outcome. */
export function runOnce(
  tables: Tables,
  { key, fingerprint, retentionMs, maxKeys }: Idempotency,
  { logId, timeMs }: ApplyContext,
  run: () => AppResponse | FailedRequest,
): unknown {
  const known = tables.get(KEYS, key);
  if (known !== undefined && known.dueMs > timeMs) {
    return known.fingerprint === fingerprint
      ? unpack(known.response)
      : ({ failure: 'key-reused' } satisfies AppResponse);
  }
  const outcome = run();
  for (let removed = 0; removed < REMOVALS_PER_KEY; removed += 1) {
    const oldest = firstRow(tables, KEYS);
    if (oldest === undefined || (oldest.dueMs > timeMs && tables.size(KEYS) < maxKeys)) {
      break;
    }
    tables.remove(KEYS, oldest.key);
  }
  tables.put(KEYS, { key, dueMs: timeMs + retentionMs, fingerprint, response: packOutcome(outcome, logId) });
  return outcome;
}

function packOutcome(outcome: AppResponse | FailedRequest, logId: LogId): Packed {
  const response: AppResponse =
    outcome instanceof FailedRequest
      ? { failure: 'threw', logId, isUndone: outcome.isUndone, thrown: outcome.thrown }
      : outcome;
  try {
    const packed = pack(response);
    if (packed.length <= RETAINED_RESULT_BYTES_MAX) {
      return packed;
    }
  } catch (error) {
    if (isLocalFailure(error)) {
      throw error;
    }
  }
  return pack({ failure: 'not-retained', logId } satisfies AppResponse);
}
