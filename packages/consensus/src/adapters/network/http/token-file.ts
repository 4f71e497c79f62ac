/** Reads a file of tokens, which may be a wrong path to something huge or endless. */
import { closeSync, openSync, readSync } from 'node:fs';

const TOKEN_FILE_BYTES_MAX = 65_536;

/**
 * Returns the text of a token file.
 * @param name - The option or flag that names the file, for the error.
 * @throws RangeError if the file exceeds 64 KiB; Error if it cannot be read
 */
export function readTokenFile(name: string, path: string): string {
  // Do not rely on the file's size, which a pipe or a device does not report.
  const buffer = Buffer.alloc(TOKEN_FILE_BYTES_MAX + 1);
  const descriptor = open(name, path);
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

/** If there is no such file, the error omits the path, which may be the token itself. */
function open(name: string, path: string): number {
  try {
    return openSync(path, 'r');
  } catch (error) {
    const { code } = Object(error);
    if (!['ENOENT', 'ENOTDIR', 'ENAMETOOLONG'].includes(code)) {
      throw error;
    }
    throw new Error(`${name} names no file (${code}): it must be the path of a file that contains the token`);
  }
}
