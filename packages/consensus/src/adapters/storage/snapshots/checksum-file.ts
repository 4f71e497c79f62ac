/**
 * The file in a snapshot directory that holds the latest checksum of the state:
 *
 * ```text
 *   length : u32 | checksummed: owner : string | log ID | method : string | value : string
 * ```
 *
 * It is overwritten in place and rarely synced, so that it does not compete with the log for the disk. After a power cut
 * it may therefore be outdated, which is harmless, or unreadable, which counts as missing.
 */

import { join } from 'node:path';
import { ConsensusError } from '../../../base/errors.ts';
import type { FileSystem } from '../../../base/ports/file-system.ts';
import type { StateChecksum } from '../../../base/ports/state-machine.ts';
import { ByteReader, ByteWriter, corruptionErrorIn } from '../../../codec/bytes.ts';
import { beginChecksummed, finishChecksummed, openChecksummed } from '../../../codec/checksummed-bytes.ts';

const NAME = 'state-checksum';

const corrupt = corruptionErrorIn(NAME);

export interface ChecksumFile {
  readonly fileSystem: FileSystem;
  readonly directory: string;
  /** The name of the log store. A checksum that was saved for another log store is ignored. */
  readonly owner: string;
}

/** Overwrites the checksum file. If `checksum` is `null`, removes the file durably. */
export async function writeChecksum(
  target: ChecksumFile,
  checksum: StateChecksum | null,
  wantsSync = false,
): Promise<void> {
  const { fileSystem, directory, owner } = target;
  if (checksum === null) {
    await fileSystem.remove(join(directory, NAME));
    await fileSystem.syncDirectory(directory);
    return;
  }
  const content = beginChecksummed('state checksum');
  content.string(owner);
  content.logId(checksum.at);
  content.string(checksum.method);
  content.string(checksum.value);
  const writer = new ByteWriter();
  writer.bytes(finishChecksummed(content));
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

export async function readChecksum({ fileSystem, directory, owner }: ChecksumFile): Promise<StateChecksum | null> {
  const names = await fileSystem.list(directory);
  if (!names.includes(NAME)) {
    return null;
  }
  const file = await fileSystem.openForReading(join(directory, NAME));
  try {
    return decode(await file.read(0, await file.sizeBytes()), owner);
  } finally {
    await file.close();
  }
}

function decode(bytes: Uint8Array, owner: string): StateChecksum | null {
  try {
    const reader = openChecksummed('state checksum', new ByteReader(bytes, corrupt).bytes(), corrupt);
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
