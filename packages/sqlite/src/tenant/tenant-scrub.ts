/**
 * Verifies the checksum of a tenant's database without waking it, for the host's periodic check of its files (scrub).
 */
import { statSync } from 'node:fs';
import { CorruptionError } from 'zlayer-consensus';
import { fileExists } from 'zlayer-consensus/toolkit';
import { hashInSteps, scrubFile } from '../file/scrub.ts';
import { FileMarkers } from '../node/copy/file-markers.ts';
import { NodeMetadata, type SavedPosition } from '../replica/state-machine/node-metadata.ts';
import { isCorruption } from '../sql/errors.ts';
import { nextTurn } from '../system/pause.ts';
import type { TenantFile } from './tenant-file.ts';

/**
 * Verifies the file, reading one chunk per turn of the event loop. Ends early if the replica wakes or hibernates
 * meanwhile. A hibernating replica's file is skipped if it was not closed cleanly, because its last writes may not be
 * in the log.
 * @throws CorruptionError if the files are missing, unreadable or damaged, or were found corrupt before
 */
export async function scrubTenant(file: TenantFile, isAwake: boolean, signal: AbortSignal): Promise<void> {
  const { owner, path } = file;
  try {
    if (isAwake) {
      // The owner is null if the replica has closed its file meanwhile.
      await (owner === null ? null : scrubFile(owner.state));
    } else {
      await scrubHibernated(file, signal);
    }
  } catch (error) {
    const isDamaged = isCorruption(error) || Object(error).code === 'EIO';
    throw isDamaged ? new CorruptionError(`${path}: ${Object(error).message}`, error) : error;
  }
}

async function scrubHibernated(file: TenantFile, signal: AbortSignal): Promise<void> {
  const { path } = file;
  const saved = file.owner === null ? closedStateOf(path) : null;
  if (saved === null) {
    return;
  }
  const stamp = stampOf(path);
  const steps = hashInSteps(path);
  for (;;) {
    await nextTurn();
    signal.throwIfAborted();
    if (file.owner !== null || stampOf(path) !== stamp) {
      return;
    }
    file.closeReader();
    const { done, value } = steps.next();
    if (done === true) {
      if (value !== saved.checksum) {
        throw new CorruptionError(`${path} is damaged: its checksum is ${value}, expected ${saved.checksum}`);
      }
      return;
    }
  }
}

/** Returns the state that the file must have, or null unless it was closed cleanly. */
function closedStateOf(path: string): SavedPosition | null {
  if (!fileExists(path) || !fileExists(`${path}-node`)) {
    throw new CorruptionError(`${path} or its metadata is missing`);
  }
  if (new FileMarkers(path).load() === 'corrupt') {
    throw new CorruptionError(`${path} was found corrupt, and has not been replaced`);
  }
  if (!new FileMarkers(path).wasClosedCleanly) {
    return null;
  }
  const walBytes = statSync(`${path}-wal`, { throwIfNoEntry: false })?.size ?? 0;
  if (walBytes > 0) {
    return null;
  }
  try {
    return NodeMetadata.readPosition(path);
  } catch (error) {
    const isSystemError = Object(error)['syscall'] !== undefined;
    throw isSystemError ? error : new CorruptionError(`${path}-node is corrupt`, error);
  }
}

function stampOf(path: string): bigint | undefined {
  return statSync(path, { bigint: true, throwIfNoEntry: false })?.mtimeNs;
}
