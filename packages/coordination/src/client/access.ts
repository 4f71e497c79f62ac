/** The operations on which `Keys` is built. A node and a remote client each implement them. */
import type { CallOptions, Logger, ReadOptions } from 'zlayer-consensus';
import type { Freshness } from 'zlayer-consensus/client';
import type { RangeRequest, RangeResponse, Request, Response } from '../core/requests.ts';
import type { Renewals } from '../lease/renewals.ts';
import type { WatchOptions } from '../watch/change-feed.ts';
import type { WatchedRevision, WatchRequest } from '../watch/watcher.ts';
import type { LockQueues } from './lock-queue.ts';

export interface KeysAccess {
  /** Aborts when the node has stopped or the client is closed. Its reason is `STOPPED` or `FATAL`. */
  readonly signal: AbortSignal;
  readonly renewals: Renewals;
  /** The node's logger. A client has none, and uses the console. */
  readonly logger?: Pick<Logger, 'warn'>;
  readonly queues: Pick<LockQueues, 'whenFirst'>;
  freshness(): Freshness;
  propose(request: Request, options: CallOptions): Promise<Response>;
  /** Reads with the requested consistency. */
  range(request: RangeRequest, options?: ReadOptions): Promise<RangeResponse>;
  /**
   * Reads without confirming leadership, but never returns an older state than an earlier read did. A node reads its
   * local state; a client retries until it gets a response or the signal aborts.
   */
  readMonotonic(request: RangeRequest, signal: AbortSignal | undefined): Promise<RangeResponse>;
  /** Like `CoordinationStateMachine.watch`, but it fails with the reason of `KeysAccess.signal` instead of `CLOSED`. */
  watch(request: WatchRequest, options: WatchOptions): AsyncIterableIterator<WatchedRevision>;
}
