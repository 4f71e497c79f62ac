/**
 * The encoding of a batch of page changes in the log. An entry names the state of the database on which the batch was
 * executed, and the state that results from the batch.
 *
 * ```text
 *   0  ID of the previous batch : 16 bytes
 *  16  checksum of the database before this batch : 8 bytes
 *  24  ID of this batch : 16 bytes
 *  40  checksum of the database after it : 8 bytes
 *  48  page changes: see batch-codec.ts and large-batch.ts
 * ```
 *
 * A batch that is too large for one entry is sent in parts. The entry of a part has no batch ID of its own, and its two
 * checksums are equal.
 */
import { isInlineBatch } from '../file/batch/large-batch.ts';
import type { Checksum } from '../file/page-checksums.ts';

/** Identifies the contents of a database. */
export interface DatabaseState {
  readonly batchId: string;
  readonly checksum: Checksum;
}

export interface BatchEntry {
  readonly before: DatabaseState;
  readonly after: DatabaseState;
  readonly changes: Uint8Array;
}

const ID_BYTES = 16;
const STATE_BYTES = 24;

export function encodeBatchEntry({ before, after, changes }: BatchEntry): Uint8Array {
  return Buffer.concat([
    Buffer.from(before.batchId + before.checksum + after.batchId + after.checksum, 'hex'),
    changes,
  ]);
}

/** True if the entry belongs to a batch that is too large for one entry, and is sent in parts. See `Replica.split`. */
export function needsParts(entry: Uint8Array): boolean {
  return !isInlineBatch(entry.subarray(2 * STATE_BYTES));
}

export function decodeBatchEntry(entry: Uint8Array): BatchEntry {
  const bytes = Buffer.from(entry.buffer, entry.byteOffset, entry.byteLength);
  const stateAt = (at: number): DatabaseState => ({
    batchId: bytes.toString('hex', at, at + ID_BYTES),
    checksum: bytes.toString('hex', at + ID_BYTES, at + STATE_BYTES),
  });
  return { before: stateAt(0), after: stateAt(STATE_BYTES), changes: entry.subarray(2 * STATE_BYTES) };
}

/**
 * The state of a database file after a crash, until its latest batch has been found in the log. A node executes its own
 * batches before the log confirms them, so that batch may never have been committed.
 */
export interface UnverifiedState extends DatabaseState {
  readonly previousId: string;
}

/**
 * True if this log entry shows that the file has diverged from the log. Call it only while the file's latest batch has
 * not been found in the log.
 */
export function contradicts({ before, changes }: BatchEntry, file: Omit<UnverifiedState, 'checksum'>): boolean {
  // There are two cases. If the entry builds on the file's latest batch, all other nodes reject the entry, because that
  // batch is not in the log. If the entry builds on the batch before it, the other nodes have accepted this entry in
  // place of the file's latest batch.
  if (before.batchId === file.batchId) {
    return true;
  }
  return before.batchId === file.previousId && isInlineBatch(changes);
}
