/**
 * Writes the final state of a stopped cluster as a backup in another format. `convertStoppedCluster` of
 * `zlayer-consensus-lmdb` supplies the format.
 */

import { createHash } from 'node:crypto';
import { resolve } from 'node:path';
import { decodeSnapshot, framesAfterHeader } from '../adapters/storage/memory/state-format.ts';
import { encodeHeader, openSnapshotFile } from '../adapters/storage/snapshots/snapshot-file.ts';
import { checkedFileSystem } from '../adapters/system/file-io.ts';
import { systemFileSystem } from '../adapters/system/system-file-system.ts';
import { StorageError } from '../base/errors.ts';
import type { StateRecord } from '../base/ports/state-machine.ts';
import { Slices } from '../base/slices.ts';
import { systemClock, systemTimers } from '../base/system/system-ports.ts';
import { openSnapshot } from '../codec/snapshot-records.ts';
import type { SnapshotMeta } from '../core/message.ts';
import { hashOfValue } from '../data/value-hash.ts';
import { type BackupContent, checkNewFile, writeBackup } from './backup.ts';
import { type OfflineOptions, ProgressTracker } from './progress.ts';
import { readSnapshot } from './scan-files.ts';
import {
  checkStillStopped,
  type FinalSnapshot,
  findEquivalentSnapshots,
  findFinalSnapshot,
  rethrowWithRemedy,
  scanStoppedNodes,
} from './stopped-cluster.ts';

/** Everything that a snapshot of a `MemStateMachine` contains. */
export interface MemorySnapshot {
  readonly meta: SnapshotMeta;
  /** The library's own records, such as client sessions and the active version. See `session-storage.ts`. */
  readonly records: readonly StateRecord[];
  /** True if the application's `snapshot` function has produced `parts`. Otherwise the only part is the state. */
  readonly isCustom: boolean;
  readonly parts: readonly unknown[];
}

/** A state in the new format, including the records. */
export interface EncodedState {
  /** The approximate size of all chunks. */
  readonly sizeBytes: number;
  readonly chunks: Iterable<Uint8Array>;
}

interface Conversion extends Pick<OfflineOptions, 'signal' | 'onProgress'> {
  readonly directories: readonly string[];
  readonly file: string;
  /** The format that `encode` returns. */
  readonly codecId: string;
  readonly encode: (snapshot: MemorySnapshot) => EncodedState;
}

/**
 * Writes a backup with the position and the origin of the cluster's final snapshot. The file appears only once it has
 * been synced and read back.
 * @throws the errors of `convertStoppedCluster`
 */
export async function convertFinalState(conversion: Conversion): Promise<BackupContent> {
  const { directories, codecId, encode, signal, onProgress } = conversion;
  const options = { signal, onProgress };
  const file = resolve(conversion.file);
  await checkNewFile(file);
  const scans = await scanStoppedNodes(directories, options);
  const final = await findFinalSnapshot(scans, options);
  const others = await findEquivalentSnapshots(scans, final, options);
  if (others.length > 0) {
    await checkSameStates([final, ...others], options);
  }
  const { header: original } = await openSnapshotFile(checkedFileSystem(systemFileSystem), final.path);
  const decoded = await decodeWithRemedy(final, options);
  const encoded = encode(decoded);
  async function* chunks(): AsyncGenerator<Uint8Array, void> {
    yield* withProgress(encoded, new ProgressTracker(options));
    await checkStillStopped(scans);
    // A large conversion takes minutes, and the final rename would replace a file that was created meanwhile.
    await checkNewFile(file);
  }
  const header = encodeHeader({ ...original, codecId, source: final.source });
  return await writeBackup({ file, header, chunks: chunks() }, options);
}

/**
 * The nodes compare a large state only every few minutes, so they may have stopped before they noticed a difference.
 * Decoding a state takes much longer than reading its bytes, so states are decoded and hashed only if their bytes differ.
 * @throws StorageError if the snapshots, which have the same requests, have different states
 */
async function checkSameStates(snapshots: readonly FinalSnapshot[], options: OfflineOptions): Promise<void> {
  const withSameBytes = await groupByBytes(snapshots, options);
  if (withSameBytes.size <= 1) {
    return;
  }
  const directoriesByHash = new Map<number, string[]>();
  for (const equal of withSameBytes.values()) {
    const hash = await hashOf(equal[0], options);
    // A running cluster does not compare custom snapshots either.
    if (hash !== null) {
      directoriesByHash.set(hash, [...(directoriesByHash.get(hash) ?? []), ...equal.map(({ directory }) => directory)]);
    }
  }
  if (directoriesByHash.size > 1) {
    const states = [...directoriesByHash.values()].map((directories) => `one in ${directories.join(' and ')}`);
    throw new StorageError(
      `the directories have different states, ${states.join(', and ')}: leave out those with a wrong state, or start the ` +
        'cluster, wait until it reports the difference, and choose a state with `zlayer-consensus replace-state`',
    );
  }
}

/** Groups snapshots by a digest of their state's bytes. */
async function groupByBytes(
  snapshots: readonly FinalSnapshot[],
  options: OfflineOptions,
): Promise<ReadonlyMap<string, readonly [FinalSnapshot, ...FinalSnapshot[]]>> {
  const groups = new Map<string, [FinalSnapshot, ...FinalSnapshot[]]>();
  for (const snapshot of snapshots) {
    const digest = await digestOf(snapshot, options).catch((error) => rethrowWithRemedy(error, snapshot.directory));
    const group = groups.get(digest);
    groups.set(digest, group === undefined ? [snapshot] : [...group, snapshot]);
  }
  return groups;
}

async function digestOf({ path, snapshot }: FinalSnapshot, options: OfflineOptions): Promise<string> {
  const { rest } = await openSnapshot(snapshot.codecId, readSnapshot(path, new ProgressTracker(options)));
  const digest = createHash('sha256');
  for await (const frame of framesAfterHeader(rest)) {
    digest.update(frame);
  }
  return digest.digest('hex');
}

/** Returns the hash that running nodes compare, or `null` for a custom snapshot. */
async function hashOf(candidate: FinalSnapshot, options: OfflineOptions): Promise<number | null> {
  const { isCustom, parts } = await decodeWithRemedy(candidate, options);
  return isCustom ? null : hashOfValue(parts[0]);
}

function decodeWithRemedy(candidate: FinalSnapshot, options: OfflineOptions): Promise<MemorySnapshot> {
  return decode(candidate, options).catch((error) => rethrowWithRemedy(error, candidate.directory));
}

async function decode({ path, snapshot }: FinalSnapshot, options: OfflineOptions): Promise<MemorySnapshot> {
  const { records, rest } = await openSnapshot(snapshot.codecId, readSnapshot(path, new ProgressTracker(options)));
  const parts: unknown[] = [];
  for await (const part of decodeSnapshot(rest, new Slices(systemClock, systemTimers))) {
    parts.push(part);
  }
  const header = parts.shift();
  return { meta: snapshot.meta, records, isCustom: Object(header)['kind'] === 'custom', parts };
}

async function* withProgress(
  { sizeBytes, chunks }: EncodedState,
  progress: ProgressTracker,
): AsyncGenerator<Uint8Array, void> {
  progress.begin('snapshot', sizeBytes, 'bytes');
  let leftBytes = sizeBytes;
  for (const chunk of chunks) {
    yield chunk;
    const doneBytes = Math.min(chunk.byteLength, leftBytes);
    leftBytes -= doneBytes;
    await progress.advance(doneBytes, chunk.byteLength);
  }
  progress.end();
}
