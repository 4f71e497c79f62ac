/**
 * Implements the option `skipEntry` of `recoverQuorum`, for a request that stops every node that applies it. The
 * request is replaced by a no-op, so that all entries keep their indexes. A request that was applied must stay, because
 * later entries refer to its results: sessions, timers and the outcomes of effects.
 */

import { createReadStream } from 'node:fs';
import { stat } from 'node:fs/promises';
import { join } from 'node:path';
import { LOG_MARKER_FILE } from '../adapters/storage/data-directory.ts';
import { readChecksum } from '../adapters/storage/snapshots/checksum-file.ts';
import type { LogView } from '../adapters/storage/wal/log-view.ts';
import type { LogWrite } from '../adapters/storage/wal/log-writer.ts';
import { checkedFileSystem, storageFailure } from '../adapters/system/file-io.ts';
import { systemFileSystem } from '../adapters/system/system-file-system.ts';
import { CorruptionError, StorageError } from '../base/errors.ts';
import { CopyMeter } from '../base/storage/copy-room.ts';
import { storeName } from '../base/storage/store-identity.ts';
import { encodeBatch, requestsOf, tagOf } from '../codec/batch.ts';
import { encodeDiscarded, requestIn, unwrap, type WrappedRequest } from '../codec/session-bytes.ts';
import { type Entry, normalEntry } from '../core/entry.ts';
import type { LogId, LogIndex } from '../core/ids.ts';
import { ValueCodec } from '../data/msgpack-codec.ts';
import { type OfflineOptions, ProgressTracker } from './progress.ts';
import { findOwningPackage, type StorageScan } from './scan.ts';
import { formatIssue, isCorruption, listDirectory, walkLog } from './scan-files.ts';

/** The request that `skipEntry` discards. */
export interface SkippedEntry {
  readonly logId: LogId;
  /** The leader's timestamp, in milliseconds since 1970. */
  readonly timeMs: number;
  /** The encoded request. */
  readonly payload: Uint8Array;
  /**
   * The indexes of later retries of the request, which are recognized by their session or idempotency key. They are
   * discarded too, because the first of them would otherwise run in its place.
   */
  readonly retryIndexes: readonly LogIndex[];
  /**
   * The new directory that receives a copy of the log. The snapshots are copied too, unless the node stores its state
   * in `state/`.
   */
  readonly originalDirectory: string;
}

export interface Skip {
  readonly skipped: SkippedEntry;
  readonly writes: readonly LogWrite[];
}

const BACKUP_ADVICE = {
  sqlite:
    'Replicated SQLite goes back in time with its backups: use `zlayer-sqlite recover` or `zlayer-sqlite restore`',
  groups: 'Restore the group from a backup with `zlayer-consensus groups restore`',
} as const;

/**
 * The types of the library's own requests, which must not be skipped. For example, skipping the registration of a
 * session would lose all requests of that session.
 */
const UNSKIPPABLE_TYPES: readonly WrappedRequest['type'][] = ['registration', 'close', 'upgrade', 'recovery', 'hold'];

const files = checkedFileSystem(systemFileSystem);
const requestCodec = new ValueCodec('request');

/**
 * Plans the log writes that discard the request at `index`. The log is append-only, so the writes truncate the log at
 * the request, and then append the entries again with a no-op in its place. Returns `null` if the request is already
 * discarded, so that an interrupted recovery can be repeated.
 * @throws RangeError if the entry is not a request, or the node is known to have applied it
 * @throws CorruptionError if the log, the newest snapshot or the state is corrupt
 */
export async function planSkip(
  view: LogView,
  scan: StorageScan,
  index: LogIndex,
  options: OfflineOptions,
): Promise<Skip | null> {
  const { paths, plan, end } = scan;
  const owner = await findOwningPackage(paths);
  if (owner !== null) {
    throw new RangeError(`cannot skip entry ${index}. ${BACKUP_ADVICE[owner]}`);
  }
  await checkNotApplied(scan, index);
  const entries = await readEntries(view, index, options);
  const [first] = entries;
  if (first === undefined || plan.discardLog) {
    throw new RangeError(`cannot skip entry ${index}: the log ends at ${end.index}`);
  }
  const { logId, kind, timeMs, payload, count } = first;
  if (kind !== 'normal') {
    throw new RangeError(`cannot skip entry ${index}: it is a ${kind} entry, not a request`);
  }
  const request = requestsOf(payload, count)[index - logId.index] ?? payload;
  const type = tryUnwrap(request)?.type;
  if (type === 'discarded') {
    return null;
  }
  if (type !== undefined && UNSKIPPABLE_TYPES.includes(type)) {
    throw new RangeError(`cannot skip entry ${index}: it has the type '${type}', and is not an application request`);
  }
  const retryIndexes = findRetries(entries, { index, timeMs, request });
  const isDiscarded = (at: LogIndex): boolean => at === index || retryIndexes.includes(at);
  return {
    skipped: {
      logId: { term: logId.term, index },
      timeMs,
      payload: requestIn(request) ?? request,
      retryIndexes,
      originalDirectory: await nameOriginal(scan),
    },
    writes: [
      { type: 'truncate', fromIndex: logId.index },
      { type: 'append', entries: entries.map((entry) => discardRequests(entry, isDiscarded)) },
    ],
  };
}

/**
 * Throws if a snapshot, the state or the saved checksum shows that the entry was applied. The commit index is no
 * evidence, because a request is committed before it stops a node.
 */
async function checkNotApplied(
  { paths, identity, snapshots, state, fileIssues }: StorageScan,
  index: LogIndex,
): Promise<void> {
  const corruption = fileIssues.find(isCorruption);
  if (corruption !== undefined) {
    throw new CorruptionError(
      `cannot tell whether entry ${index} was applied (${formatIssue(corruption)}): recover another node`,
    );
  }
  const checksumFile = { fileSystem: files, directory: paths.snapshots, owner: storeName(identity) };
  const checksum = (await listDirectory(paths.snapshots)) === null ? null : await readChecksum(checksumFile);
  const evidence = {
    'newest snapshot': snapshots[0]?.snapshot.meta.lastLogId,
    'state on disk': state?.applied.lastApplied,
    'saved checksum': checksum?.at,
  };
  for (const [name, reached] of Object.entries(evidence)) {
    if (reached !== undefined && reached.index >= index) {
      throw new RangeError(
        `cannot skip entry ${index}: it was applied, because the ${name} reaches entry ${reached.index}. Only a request that stops every node can be skipped. To repair a wrong request, read the lost data from a backup and write it back`,
      );
    }
  }
}

/** Returns the entries from `index` on. */
async function readEntries(view: LogView, index: LogIndex, { signal }: OfflineOptions): Promise<readonly Entry[]> {
  const entries: Entry[] = [];
  await walkLog({
    view,
    fromIndex: index,
    progress: new ProgressTracker({ signal }),
    onEntry: (entry) => entries.push(entry),
    onIssue: (issue) => {
      throw new CorruptionError(formatIssue(issue));
    },
  });
  return entries;
}

function discardRequests(entry: Entry, isDiscarded: (index: LogIndex) => boolean): Entry {
  const { logId, kind, timeMs, payload, count } = entry;
  const requests = kind === 'normal' ? requestsOf(payload, count) : [];
  if (!requests.some((_, position) => isDiscarded(logId.index + position))) {
    return entry;
  }
  const kept = requests.map((request, position) => (isDiscarded(logId.index + position) ? encodeDiscarded() : request));
  return normalEntry(logId, timeMs, encodeBatch(tagOf(payload), kept), count);
}

/** Returns the later requests that have the same number in the same session, or the same idempotency key. */
function findRetries(
  entries: readonly Entry[],
  original: { readonly index: LogIndex; readonly timeMs: number; readonly request: Uint8Array },
): readonly LogIndex[] {
  const number = numberInSession(original.request);
  const { key, retentionMs = 0 } = idempotencyOf(original.request);
  const isRetry = (request: Uint8Array, timeMs: number): boolean => {
    if (number !== null && numberInSession(request) === number) {
      return true;
    }
    const isKeyRetained = key !== undefined && timeMs < original.timeMs + retentionMs;
    return isKeyRetained && idempotencyOf(request).key === key;
  };
  const retryIndexes: LogIndex[] = [];
  for (const { logId, kind, timeMs, payload, count } of entries) {
    const requests = kind === 'normal' ? requestsOf(payload, count) : [];
    for (const [position, request] of requests.entries()) {
      const index = logId.index + position;
      if (index > original.index && isRetry(request, timeMs)) {
        retryIndexes.push(index);
      }
    }
  }
  return retryIndexes;
}

function numberInSession(request: Uint8Array): string | null {
  const wrapped = tryUnwrap(request);
  return wrapped?.type === 'in-session' ? `${wrapped.sessionId}/${wrapped.number}` : null;
}

/** Reads `CommandRequest.idempotency`; the result is empty for any other request. */
function idempotencyOf(request: Uint8Array): { readonly key?: string; readonly retentionMs?: number } {
  const decoded = tryDecode(requestIn(request));
  const { idempotency } = Object(decoded);
  const { key, retentionMs } = Object(idempotency);
  // The request of a plain `apply` may have a field with this name, and with any content.
  return typeof key === 'string' && typeof retentionMs === 'number' ? { key, retentionMs } : {};
}

/**
 * Decodes a request's wrapper. Returns `null` instead of throwing if the request is malformed, because a malformed
 * request may be the very reason for the recovery.
 */
function tryUnwrap(request: Uint8Array): WrappedRequest | null {
  try {
    return unwrap(request);
  } catch {
    return null;
  }
}

/** Returns `null` for a request of the library or of a custom codec. */
function tryDecode(request: Uint8Array | null): unknown {
  try {
    return request && requestCodec.decode(request);
  } catch {
    return null;
  }
}

/**
 * Chooses the directory for the copy of the original data. An existing directory is never reused, because an operator
 * may have moved files out of it to undo an earlier recovery.
 */
async function nameOriginal({ paths, end }: StorageScan): Promise<string> {
  const names = await files.list(paths.directory);
  const first = `before-recovery-${end.term}-${end.index}`;
  let name = first;
  let number = 1;
  while (names.includes(name)) {
    number += 1;
    name = `${first}-${number}`;
  }
  return join(paths.directory, name);
}

/**
 * Copies the original data. The copy gets its name once it is complete and synced.
 * @throws StorageError if the copy does not fit, or a file cannot be written
 */
export async function keepOriginal(scan: StorageScan, target: string): Promise<void> {
  const { directory } = scan.paths;
  const partial = join(directory, 'before-recovery.partial');
  await files.remove(partial);
  try {
    await copyStores(scan, partial);
  } catch (error) {
    await files.remove(partial);
    throw storageFailure('keep the original data', target, error);
  }
  await files.rename(partial, target);
  await files.syncDirectory(directory);
}

/**
 * Copies the log into `partial`, and also the snapshots unless the state is on disk. `*.backup` files are not copied.
 */
async function copyStores(scan: StorageScan, partial: string): Promise<void> {
  const { directory } = scan.paths;
  const folders = scan.state === null ? ['log', 'snapshots'] : ['log'];
  const names: string[] = (await files.list(directory)).filter((name) => name === LOG_MARKER_FILE);
  for (const folder of folders) {
    const listed = (await listDirectory(join(directory, folder))) ?? [];
    names.push(...listed.filter((name) => !name.endsWith('.backup')).map((name) => join(folder, name)));
  }
  const sizes = await Promise.all(names.map(async (name) => (await stat(join(directory, name))).size));
  const meter = new CopyMeter({
    sizeBytes: sizes.reduce((sum, size) => sum + size, 0),
    reserveBytes: 0,
    freeBytes: () => files.freeBytes(directory),
    toError: (problem) => new StorageError(`cannot keep the original data: ${problem}`),
  });
  await meter.check();
  for (const folder of folders) {
    await files.makeDirectory(join(partial, folder));
  }
  for (const name of names) {
    await copyFile(join(directory, name), join(partial, name), meter);
  }
  for (const folder of [...folders, '']) {
    await files.syncDirectory(join(partial, folder));
  }
}

async function copyFile(from: string, to: string, meter: CopyMeter): Promise<void> {
  const file = await files.openForWriting(to);
  try {
    let position = 0;
    for await (const chunk of meter.measure(createReadStream(from, { highWaterMark: 1024 * 1024 }))) {
      await file.write(position, chunk);
      position += chunk.byteLength;
    }
    await file.sync();
  } finally {
    await file.close();
  }
}
