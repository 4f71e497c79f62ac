/** Reads the file of a key or certificates. */
import { createReadStream } from 'node:fs';
import { buffer } from 'node:stream/consumers';
import { UsageError } from './options.ts';

/** A bundle of all public authorities has about a fifth of this size. */
const CREDENTIAL_BYTES_MAX = 1024 * 1024;

/**
 * Returns the text of a file, which may be a pipe.
 * @param flag The option that names the file, such as `--ca`.
 * @throws UsageError if the file is too large
 */
export async function readCredentialFile(flag: string, path: string): Promise<string> {
  const bytes = await buffer(createReadStream(path, { end: CREDENTIAL_BYTES_MAX }));
  if (bytes.byteLength > CREDENTIAL_BYTES_MAX) {
    throw new UsageError(`${flag} ${path} has more than ${CREDENTIAL_BYTES_MAX} bytes: check the path`);
  }
  return bytes.toString();
}
