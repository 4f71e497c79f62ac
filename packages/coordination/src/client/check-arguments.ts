/** Runtime checks of arguments, for callers that TypeScript does not protect. They throw before anything is sent. */

import { types } from 'node:util';

/** Lists every option name of a type. A missing name is a compile error. */
export type Names<Options> = { readonly [Name in keyof Options]-?: true };

/** @throws TypeError that names the unknown option and lists the valid ones */
export function checkOptionNames<Options extends object>(options: Options, names: Names<NoInfer<Options>>): void {
  const unknown = Object.keys(options).find((name) => !Object.hasOwn(names, name));
  if (unknown === undefined) {
    return;
  }
  throw new TypeError(`unknown option '${unknown}'; valid options are ${Object.keys(names).join(', ')}`);
}

/** @throws TypeError if `value` is not a function */
export function checkFunction(name: string, value: unknown): void {
  if (typeof value !== 'function') {
    throw new TypeError(`${name} must be a function, not ${typeof value}`);
  }
}

/** @throws TypeError unless `given` is a string or bytes; `Buffer.from` alone would silently accept an array */
export function bytesOf(name: 'key' | 'value', given: string | Uint8Array): Buffer {
  if (typeof given === 'string' || types.isUint8Array(given)) {
    return Buffer.from(given);
  }
  throw new TypeError(
    `a ${name} must be a string or bytes, not ${typeof given}; convert it with String or JSON.stringify`,
  );
}
