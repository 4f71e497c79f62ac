/**
 * The client for processes that are not members of the cluster. Begin with `ConsensusClient`.
 *
 * @module zlayer-consensus/client
 */
import '../base/system/check-node-version.ts';

export type { CallOptions } from '../base/deadline.ts';
export type { Freshness } from '../node/methods/watch.ts';
export type { ClientCallOptions } from './consensus-client.ts';
export { ConsensusClient } from './consensus-client.ts';
export type { ClientOptions } from './options.ts';
