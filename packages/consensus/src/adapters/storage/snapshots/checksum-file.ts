/**
 * The file in a snapshot directory that holds the latest checksum of the state, and then earlier ones, newest first:
 *
 * ```text
 *   (length : u32 | checksummed: owner : string | log ID | method : string | value : string)+
 * ```
 *
 * It is overwritten in place and rarely synced, so that it does not compete with the log for the disk. After a power cut
 * it may therefore be outdated, which is harmless, or unreadable, which counts as missing.
 *
 * A start reads only the first record. The others check the replay of a copy that is restored to an earlier moment.
 */

import { join } from 'node:path';
import { ConsensusError } from '../../../base/errors.ts';
import type { FileSystem } from '../../../base/ports/file-system.ts';
import type { StateChecksum } from '../../../base/ports/state-machine.ts';
import { ByteReader, ByteWriter, corruptionErrorIn } from '../../../codec/bytes.ts';
import { beginChecksummed, finishChecksummed, openChecksummed } from '../../../codec/checksummed-bytes.ts';

const NAME = 'state-checksum';

const CHECKSUMS_MAX = 128;

const corrupt = corruptionErrorIn(NAME);

export interface ChecksumFile {
  readonly fileSystem: FileSystem;
  readonly directory: string;
  /** The name of the log store. A checksum that was saved for another log store is ignored. */
  readonly owner: string;
}

/** Returns the checksums to store with `latest`, newest first. The older they are, the further they are apart. */
export function addChecksum(stored: readonly StateChecksum[], latest: StateChecksum): readonly StateChecksum[] {
  const all = [latest, ...stored.filter(({ at }) => at.index < latest.at.index)];
  if (all.length <= CHECKSUMS_MAX) {
    return all;
  }
  // Drop the one that leaves the smallest gap for its age. The newest and the oldest stay.
  const gaps = all.map(({ at }, position) => {
    const [newer, older] = [all[position - 1], all[position + 1]];
    const isEnd = newer === undefined || older === undefined;
    return isEnd ? Number.POSITIVE_INFINITY : (newer.at.index - older.at.index) / (latest.at.index - at.index);
  });
  return all.toSpliced(gaps.indexOf(Math.min(...gaps)), 1).slice(0, CHECKSUMS_MAX);
}

/** Overwrites the checksum file. Without checksums, removes the file durably. */
export async function writeChecksums(
  target: ChecksumFile,
  checksums: readonly StateChecksum[],
  wantsSync = false,
): Promise<void> {
  const { fileSystem, directory, owner } = target;
  if (checksums.length === 0) {
    await fileSystem.remove(join(directory, NAME));
    await fileSystem.syncDirectory(directory);
    return;
  }
  const writer = new ByteWriter();
  for (const { at, method, value } of checksums) {
    const content = beginChecksummed('state checksum');
    content.string(owner);
    content.logId(at);
    content.string(method);
    content.string(value);
    writer.bytes(finishChecksummed(content));
  }
  const file = await fileSystem.openForWriting(join(directory, NAME));
  try {
    await file.write(0, writer.finish());
    if (wantsSync) {
      await file.sync();
      await fileSystem.syncDirectory(directory);
    }
  } finally {
    await file.close();
  }
}

/** Returns the latest checksum; `null` if there is none. */
export async function readChecksum(source: ChecksumFile): Promise<StateChecksum | null> {
  return (await readChecksums(source))[0] ?? null;
}

/** Returns the checksums, newest first, up to the first that is unreadable. */
export async function readChecksums({ fileSystem, directory, owner }: ChecksumFile): Promise<readonly StateChecksum[]> {
  const names = await fileSystem.list(directory);
  if (!names.includes(NAME)) {
    return [];
  }
  const file = await fileSystem.openForReading(join(directory, NAME));
  try {
    const reader = new ByteReader(await file.read(0, await file.sizeBytes()), corrupt);
    const checksums: StateChecksum[] = [];
    for (let next = readNext(reader, owner); next !== null; next = readNext(reader, owner)) {
      // The file is never truncated, so it may end with records of a longer list.
      if (next.at.index < (checksums.at(-1)?.at.index ?? Number.POSITIVE_INFINITY)) {
        checksums.push(next);
      }
    }
    return checksums;
  } finally {
    await file.close();
  }
}

function readNext(records: ByteReader, owner: string): StateChecksum | null {
  try {
    const reader = openChecksummed('state checksum', records.bytes(), corrupt);
    const storedOwner = reader.string();
    if (storedOwner !== owner) {
      return null;
    }
    return { at: reader.logId(), method: reader.string(), value: reader.string() };
  } catch (error) {
    if (ConsensusError.is(error) && error.code === 'CORRUPTION') {
      return null;
    }
    throw error;
  }
}
