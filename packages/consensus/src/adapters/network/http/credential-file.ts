/** Reads a file of tokens or PEM blocks, which may be a pipe, or a wrong path to something huge or endless. */
import { closeSync, openSync, readSync } from 'node:fs';

const CHUNK_BYTES = 16_384;

/**
 * @param name - Identifies the file in errors. They add no path, because a secret may have been given in its place.
 * @throws Error if the file is too large or cannot be read, with the `code` of the system's error
 */
export function readCredentialFile(name: string, path: string, bytesMax: number): Buffer {
  let descriptor: number | null = null;
  try {
    descriptor = openSync(path, 'r');
    // Do not rely on the file's size, which a pipe or a device does not report.
    const chunks: Buffer[] = [];
    for (let length = 0; length <= bytesMax;) {
      const chunk = Buffer.alloc(CHUNK_BYTES);
      const count = readSync(descriptor, chunk);
      if (count === 0) {
        return Buffer.concat(chunks);
      }
      chunks.push(Buffer.from(chunk.subarray(0, count)));
      length += count;
    }
  } catch (error) {
    const { code, message } = Object(error);
    const hint = path === path.trim() ? 'it must be a path' : 'its path begins or ends with white space';
    const isMissing = ['ENOENT', 'ENOTDIR', 'ENAMETOOLONG', 'ERR_INVALID_ARG_VALUE'].includes(String(code));
    const problem = isMissing ? `names no file (${code}): ${hint}` : `cannot be read: ${message}`;
    throw Object.assign(new Error(`${name} ${problem}`), { code });
  } finally {
    if (descriptor !== null) {
      closeSync(descriptor);
    }
  }
  throw new RangeError(`${name} exceeds ${bytesMax} bytes: check its path`);
}
