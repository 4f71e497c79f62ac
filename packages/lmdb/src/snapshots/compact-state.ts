/** Makes the file of a stopped node's state as small as its rows, by restoring the state from its own snapshot. */

import { join } from 'node:path';
import { StorageError } from 'zlayer-consensus';
import {
  CopyMeter,
  checkOptions,
  isMissing,
  required,
  SIGNAL,
  STRING,
  systemFileSystem,
} from 'zlayer-consensus/toolkit';
import { lmdbError } from '../disk/lmdb-errors.ts';
import { finishSlicedWrite } from '../disk/sliced-write.ts';
import { type BuiltState, readOwner, StateDirectory } from '../disk/state-directory.ts';
import type { StateEnvironment } from '../disk/state-environment.ts';
import { restoreState, StateView } from './state-snapshot.ts';

/** Options for `compactState`. */
export interface CompactStateOptions {
  /** The directory of the state. With `startNode`, it is the folder `state` of the node's directory. */
  readonly directory: string;
  /** Aborts the call, which then leaves the state as it was. */
  readonly signal?: AbortSignal | undefined;
}

/** The result of `compactState`. */
export interface CompactStateReport {
  /** The size of the state's file before the call, in bytes. */
  readonly bytesBefore: number;
  /** Its size now, in bytes. */
  readonly bytesAfter: number;
}

/**
 * Returns the free pages of a stopped node's state to the file system. It copies the rows into a new file, checks them
 * against the state's checksum, and replaces the old file atomically, so a crash loses nothing.
 * @throws StorageError (`STORAGE`) if the directory has no state, is in use, or has no room for a copy of the rows
 * @throws CorruptionError (`CORRUPTION`) if the state is corrupt
 */
export async function compactState(options: CompactStateOptions): Promise<CompactStateReport> {
  checkOptions('compactState', options, { directory: required(STRING), signal: SIGNAL });
  const { directory: path, signal } = options;
  signal?.throwIfAborted();
  const noState = new StorageError(`${path} has no state in LMDB`);
  // The lock would create the directory.
  await systemFileSystem.list(path).catch((error: unknown) => {
    throw isMissing(error) ? noState : lmdbError('read the state', path, error);
  });
  const directory = await StateDirectory.open(path);
  try {
    if (directory.isEmpty) {
      throw noState;
    }
    const old = await directory.openState();
    const built = await buildCopy(directory, old, signal).finally(() => old.close());
    const bytesBefore = await fileBytesOf(old);
    await built.publish();
    const compacted = await directory.openState();
    await compacted.close();
    await directory.removeState(old);
    return { bytesBefore, bytesAfter: await fileBytesOf(compacted) };
  } catch (error) {
    signal?.throwIfAborted();
    throw lmdbError('compact the state', path, error);
  } finally {
    await directory.close();
  }
}

async function buildCopy(directory: StateDirectory, old: StateEnvironment, signal?: AbortSignal): Promise<BuiltState> {
  await finishSlicedWrite(old);
  const meter = new CopyMeter({
    reserveBytes: 0,
    freeBytes: () => systemFileSystem.freeBytes(directory.path),
    toError: (problem) => new StorageError(`${directory.path}: cannot compact the state: ${problem}`),
  });
  const owner = await readOwner(old.path);
  const view = new StateView(old, { onReleased: () => undefined, onCorruption: () => undefined });
  try {
    // A deletion leaves pages half empty, so the size of the copy is not known in advance.
    await meter.check();
    const { lastApplied: lastLogId, lastTimeMs, membership } = view.applied;
    const source = {
      meta: { lastLogId, lastTimeMs, membership },
      chunks: meter.measure(view.chunks()),
      check: () => signal?.throwIfAborted(),
    };
    return await directory.build((environment) => restoreState(environment, source), owner);
  } finally {
    await view.close();
  }
}

async function fileBytesOf({ path }: StateEnvironment): Promise<number> {
  const file = await systemFileSystem.openForReading(join(path, 'data.mdb'));
  return await file.sizeBytes().finally(() => file.close());
}
