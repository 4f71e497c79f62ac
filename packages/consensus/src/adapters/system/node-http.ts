/**
 * `node:http` and `node:https`, loaded without `import`. Importing `node:http` evaluates its lazy exports, which loads
 * the client behind `fetch` and takes three times as long as starting Node.js.
 */
export const http: typeof import('node:http') = process.getBuiltinModule('node:http');

/** Loads `node:https` on first use, because loading TLS takes as long as starting Node.js. */
export function https(): typeof import('node:https') {
  return process.getBuiltinModule('node:https');
}
