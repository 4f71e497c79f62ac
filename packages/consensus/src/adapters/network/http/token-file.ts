/** Reads a file of tokens, which may be a wrong path to something huge or endless. */
import { closeSync, openSync, readSync } from 'node:fs';

const TOKEN_FILE_BYTES_MAX = 65_536;

/**
 * Returns the text of a token file.
 * @throws RangeError if the file exceeds 64 KiB; the errors of the file system
 */
export function readTokenFile(path: string): string {
  // Do not rely on the file's size, which a pipe or a device does not report.
  const buffer = Buffer.alloc(TOKEN_FILE_BYTES_MAX + 1);
  const descriptor = openSync(path, 'r');
  try {
    let length = 0;
    while (length < buffer.length) {
      const count = readSync(descriptor, buffer, length, buffer.length - length, null);
      if (count === 0) {
        return buffer.toString('utf8', 0, length);
      }
      length += count;
    }
  } finally {
    closeSync(descriptor);
  }
  throw new RangeError(`${path} exceeds ${TOKEN_FILE_BYTES_MAX} bytes: name a file that contains only tokens`);
}
