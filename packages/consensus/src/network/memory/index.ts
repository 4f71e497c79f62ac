/**
 * An in-process network with fault injection, for tests.
 *
 * @module zlayer-consensus/network/memory
 */

export type { MemHubOptions } from './mem-hub.ts';
export { MemHub, MemNetwork } from './mem-hub.ts';
export type { MemDelay, MemMessageFilter } from './mem-router.ts';
