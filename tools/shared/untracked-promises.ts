/**
 * Preloaded into test processes. `node:test` attaches an async hook to every promise, to blame a stray error on the test
 * that caused it, which makes promise-heavy tests much slower. Without it, such an error still fails the file, but may
 * not name its test; `npm test -- --track-promises FILE` does.
 */
import hooks, { type HookCallbacks } from 'node:async_hooks';

const UNTRACKED = { trackPromises: false };

const { createHook } = hooks;
// `node:test` keeps the function that it finds when it is loaded. All other code gets the original.
Object.assign(hooks, { createHook: (callbacks: HookCallbacks) => createHook({ ...callbacks, ...UNTRACKED }) });
process.getBuiltinModule('node:test');
Object.assign(hooks, { createHook });
