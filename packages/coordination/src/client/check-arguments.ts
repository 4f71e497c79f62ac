/** Runtime checks of arguments, for callers that TypeScript does not protect. They throw before anything is sent. */

import { types } from 'node:util';

/** @throws TypeError unless `given` is a string or bytes; `Buffer.from` alone would silently accept an array */
export function bytesOf(name: 'key' | 'value', given: string | Uint8Array): Buffer {
  if (typeof given === 'string' || types.isUint8Array(given)) {
    return Buffer.from(given);
  }
  throw new TypeError(
    `a ${name} must be a string or bytes, not ${typeof given}; convert it with String or JSON.stringify`,
  );
}
