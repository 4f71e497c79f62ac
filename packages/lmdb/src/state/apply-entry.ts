/** One entry: its request is applied as a whole, or not at all. */

import {
  type ApplyResult,
  type Codec,
  ConsensusError,
  type Entry,
  FailedRequest,
  type LogIndex,
  SerializationError,
} from 'zlayer-consensus';
import { assertSynchronous, NO_FAILED_ENTRIES, withFailedEntry } from 'zlayer-consensus/internal';
import type { ApplyContext, Synchronous } from 'zlayer-consensus/storage/memory';
import type { ChangeLayer } from './change-layer.ts';
import { FAILED_ENTRIES_KEY } from './state-key.ts';
import { runWrite, type StateRows, type StateTransaction } from './state-transaction.ts';

interface ApplyParts<Request, Response> {
  readonly store: StateRows;
  /** Of the entries before it that are not committed to the store yet; takes those of this one. */
  readonly changes: ChangeLayer;
  readonly codec: Codec<Request, Response>;
  readonly apply: (transaction: StateTransaction, request: Request, context: ApplyContext) => Synchronous<Response>;
  readonly isThrowFatal?: boolean;
  /** Of the requests. */
  readonly version: number;
}

/** @throws what this node can't go on after */
export function applyEntry<Request, Response>(
  { store, changes, codec, apply, isThrowFatal = false, version }: ApplyParts<Request, Response>,
  { logId, kind, timeMs, payload }: Entry,
): ApplyResult<Response> {
  if (kind !== 'normal') {
    return undefined;
  }
  const request = decodeRequest(codec, payload);
  const context = { logId: { term: logId.term, index: logId.index }, timeMs, version };
  try {
    return changes.allOrNothing(() => {
      const response = runWrite(store, changes, (transaction) => apply(transaction, request, context));
      assertSynchronous(response, 'nothing of the request was applied, and its transaction is over');
      // What is no promise is a Response.
      return response as Response;
    });
  } catch (error) {
    if (isThrowFatal) {
      throw error;
    }
    const failed = new FailedRequest(error, { isUndone: true });
    noteFailed(store, changes, logId.index);
    return failed;
  }
}

/** A row like others, so that it is in each snapshot and counts when states are compared. */
function noteFailed(store: StateRows, changes: ChangeLayer, index: LogIndex): void {
  const stored = changes.get(FAILED_ENTRIES_KEY) ?? store.get(FAILED_ENTRIES_KEY);
  const before = stored === null ? NO_FAILED_ENTRIES : Buffer.from(stored).readUInt32LE();
  const row = Buffer.alloc(4);
  row.writeUInt32LE(withFailedEntry(before, index));
  changes.set(FAILED_ENTRIES_KEY, row);
}

function decodeRequest<Request>(codec: Codec<Request, unknown>, payload: Uint8Array): Request {
  try {
    return codec.decodeRequest(payload);
  } catch (error) {
    if (ConsensusError.is(error)) {
      throw error;
    }
    throw new SerializationError("the request can't be decoded", error);
  }
}
