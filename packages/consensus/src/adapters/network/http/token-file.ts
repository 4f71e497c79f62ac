/** Reads a file of tokens. */
import { readFileSync } from 'node:fs';

/**
 * Returns the text of a token file.
 * @param name - The option or flag that names the file, for the error.
 * @throws Error if the file cannot be read. If there is none, the error omits the path, which may be the token itself.
 */
export function readTokenFile(name: string, path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch (error) {
    const { code } = Object(error);
    if (!['ENOENT', 'ENOTDIR', 'ENAMETOOLONG'].includes(code)) {
      throw error;
    }
    throw new Error(`${name} names no file (${code}): it must be the path of a file that contains the token`);
  }
}
