/** Reads a hibernating tenant's database for the host's scrub. Files with the same batch ID have identical pages. */
import { createHash } from 'node:crypto';
import { closeSync, existsSync, openSync, readSync, statSync } from 'node:fs';
import { CorruptionError, NoReplicaError } from 'zlayer-consensus';
import type { FilesDigest } from 'zlayer-groups';
import { FileMarkers } from '../copy/file-markers.ts';
import { PAGE_BYTES, readUsedPages } from '../file/database-file.ts';
import { CHUNK_BYTES } from '../file/file-snapshot.ts';
import { NodeMetadata } from '../state-machine/node-metadata.ts';
import { nextTurn } from '../system/pause.ts';
import type { TenantFile } from './tenant-file.ts';

/**
 * Hashes the pages, one chunk per turn of the event loop. Returns null if the replica wakes, or was not closed cleanly.
 * @throws CorruptionError if the files are missing or unreadable, or were found corrupt before
 */
export async function digestOf(file: TenantFile, signal: AbortSignal): Promise<FilesDigest | null> {
  const { path } = file;
  const version = file.owner === null ? closedVersionOf(file) : null;
  if (version === null) {
    return null;
  }
  const stamp = stampOf(path);
  const hash = createHash('sha256');
  const chunk = Buffer.alloc(CHUNK_BYTES);
  for (let [offset, endBytes] = [0, CHUNK_BYTES]; offset < endBytes; offset += CHUNK_BYTES) {
    await nextTurn();
    signal.throwIfAborted();
    if (file.owner !== null || stampOf(path) !== stamp) {
      return null;
    }
    const length = readChunk(path, chunk, offset);
    // Pages after those that the header counts are not part of the database.
    endBytes = offset === 0 ? Math.min(statSync(path).size, PAGE_BYTES * readUsedPages(chunk)) : endBytes;
    hash.update(chunk.subarray(0, Math.min(length, endBytes - offset)));
  }
  return { version, hash: hash.digest('base64') };
}

/** Returns the ID of the last batch, or null unless the file has exactly the batches up to that one. */
function closedVersionOf(file: TenantFile): string | null {
  const { path } = file;
  if (!existsSync(path) || !existsSync(`${path}-node`)) {
    throw new CorruptionError(`${path} or its metadata is missing`);
  }
  if (new FileMarkers(path).load() === 'corrupt') {
    throw new CorruptionError(`${path} differs from the database of the other replicas`);
  }
  if (!existsSync(`${path}-status`) || (statSync(`${path}-wal`, { throwIfNoEntry: false })?.size ?? 0) > 0) {
    return null;
  }
  try {
    file.readHibernated();
  } catch (error) {
    // If SQLite cannot read the file, the comparison shows whether the file is the cause.
    if (error instanceof NoReplicaError) {
      return null;
    }
  }
  try {
    return NodeMetadata.readPosition(path).batchId;
  } catch (error) {
    throw Object(error).syscall === undefined ? new CorruptionError(`${path}-node is corrupt`, error) : error;
  }
}

function stampOf(path: string): bigint | undefined {
  return statSync(path, { bigint: true, throwIfNoEntry: false })?.mtimeNs;
}

/** Synchronous, because closing a descriptor after the replica has opened the file would release SQLite's locks. */
function readChunk(path: string, chunk: Buffer, offset: number): number {
  const descriptor = openSync(path, 'r');
  try {
    return readSync(descriptor, chunk, 0, chunk.byteLength, offset);
  } catch (error) {
    throw Object(error).code === 'EIO' ? new CorruptionError(`${path} cannot be read at ${offset}`, error) : error;
  } finally {
    closeSync(descriptor);
  }
}
