/** Distinguishes the data of a newer release from corrupt data. */

import { StorageError } from '../base/errors.ts';

/**
 * Rejects data of a newer release. Call it once a checksum has shown that `version` is intact. The error is not a
 * `CorruptionError`, because the remedy for corruption is to discard the data, and this data is valid.
 * @throws StorageError if `version` is newer than `supported`
 */
export function rejectNewerFormat(what: string, version: number, supported: number): void {
  if (version > supported) {
    throw new StorageError(
      `${what} has format version ${version}, but this release reads only version ${supported}: use the release that wrote it`,
    );
  }
}
