/**
 * An in-process network, for tests and demos.
 *
 * @module zlayer-consensus/network/memory
 */

export { MemHub, MemNetwork } from './mem-hub.ts';
