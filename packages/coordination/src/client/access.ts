/** The way to the keys: on a node, or over a client. */
import type { CallOptions, ReadOptions } from 'zlayer-consensus';
import type { Freshness } from 'zlayer-consensus/client';
import type { RangeRequest, RangeResponse, Request, Response } from '../core/requests.ts';
import type { Renewals } from '../lease/renewals.ts';
import type { WatchOptions } from '../watch/change-feed.ts';
import type { WatchedRevision, WatchRequest } from '../watch/watcher.ts';
import type { LockQueues } from './lock-queues.ts';

export interface KeysAccess {
  readonly renewals: Renewals;
  readonly queues: Pick<LockQueues, 'whenFirst'>;
  freshness(): Freshness;
  propose(request: Request, options: CallOptions): Promise<Response>;
  /** As fresh as the options ask for. */
  range(request: RangeRequest, options?: ReadOptions): Promise<RangeResponse>;
  /** Never older than the look before. A node asks nobody; a client waits for an answer until the signal. */
  look(request: RangeRequest, signal: AbortSignal | undefined): RangeResponse | Promise<RangeResponse>;
  /** See `CoordinationStateMachine.watch`. */
  watch(request: WatchRequest, options: WatchOptions): AsyncIterableIterator<WatchedRevision>;
}
