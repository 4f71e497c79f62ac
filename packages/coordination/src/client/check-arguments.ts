/** For those who write JavaScript, or cast: what a call can't mean is refused before anything is done. */

/** All names of an options type, or it does not compile. */
export type Names<Options> = { readonly [Name in keyof Options]-?: true };

/** @throws TypeError naming the option that does not exist, and those that do */
export function checkOptionNames<Options extends object>(options: Options, names: Names<NoInfer<Options>>): void {
  const unknown = Object.keys(options).find((name) => !Object.hasOwn(names, name));
  if (unknown === undefined) {
    return;
  }
  throw new TypeError(`there is no option '${unknown}', only ${Object.keys(names).join(', ')}`);
}

/** @throws TypeError when it is no function */
export function checkFunction(name: string, value: unknown): void {
  if (typeof value !== 'function') {
    throw new TypeError(`${name} must be a function, not ${typeof value}`);
  }
}

/** @throws TypeError when it is neither a text nor bytes; `Buffer.from` would make bytes of an array, and name nothing */
export function bytesOf(name: 'key' | 'value', given: string | Uint8Array): Buffer {
  if (typeof given === 'string' || given instanceof Uint8Array) {
    return Buffer.from(given);
  }
  throw new TypeError(`a ${name} must be a text or bytes, not ${typeof given}: make one with String or JSON.stringify`);
}
