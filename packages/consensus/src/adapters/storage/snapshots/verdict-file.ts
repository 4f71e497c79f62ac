/**
 * The file in a snapshot directory that holds the `StateVerdict`, if there is one. A verdict is what the node has
 * concluded from comparing its state with the states of the other nodes. The format is:
 *
 * ```text
 *   checksummed: owner : string | the verdict as JSON : string
 * ```
 */

import { join } from 'node:path';
import type { StateVerdict } from '../../../base/ports/snapshot-store.ts';
import { corruptionErrorIn } from '../../../codec/bytes.ts';
import { beginChecksummed, finishChecksummed, openChecksummed } from '../../../codec/checksummed-bytes.ts';
import { parseVerdict } from '../../../codec/stored-verdict.ts';
import type { ChecksumFile } from './checksum-file.ts';

const NAME = 'state-verdict';

/** Replaces the file atomically and durably. With `null`, removes it. */
export async function writeVerdict(target: ChecksumFile, verdict: StateVerdict | null): Promise<void> {
  const { fileSystem, directory, owner } = target;
  const path = join(directory, NAME);
  if (verdict === null) {
    await fileSystem.remove(path);
  } else {
    const content = beginChecksummed('state verdict');
    content.string(owner);
    content.string(JSON.stringify(verdict));
    const file = await fileSystem.openForWriting(`${path}.new`);
    try {
      await file.truncate(0);
      await file.write(0, finishChecksummed(content));
      await file.sync();
    } finally {
      await file.close();
    }
    await fileSystem.rename(`${path}.new`, path);
  }
  await fileSystem.syncDirectory(directory);
}

/**
 * Returns the stored verdict, or `null` if there is none or it belongs to another log store.
 * @throws CorruptionError if the file is corrupt
 */
export async function readVerdict({ fileSystem, directory, owner }: ChecksumFile): Promise<StateVerdict | null> {
  const names = await fileSystem.list(directory);
  if (!names.includes(NAME)) {
    return null;
  }
  const file = await fileSystem.openForReading(join(directory, NAME));
  try {
    const reader = openChecksummed(
      'state verdict',
      await file.read(0, await file.sizeBytes()),
      corruptionErrorIn(NAME),
    );
    const storedOwner = reader.string();
    return storedOwner === owner ? parseVerdict(reader.string()) : null;
  } finally {
    await file.close();
  }
}
