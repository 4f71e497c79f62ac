/** What an `LmdbStateMachine` is made of. */
import type { LockOptions, RequestVersions } from 'zlayer-consensus';
import { LOCK_OPTIONS, type OptionNames } from 'zlayer-consensus/internal';
import type { ApplyContext, Synchronous } from 'zlayer-consensus/storage/memory';
import type { StateTransaction } from './state-transaction.ts';

/** Where the state is, and what a request does to it. */
export interface LmdbStateMachineOptions<Request, Response> extends LockOptions {
  /** Of this state machine alone; made if need be. On a local disk. */
  readonly directory: string;
  /**
   * Applies a request to the state. Synchronous and deterministic: it may use nothing but its arguments, or the nodes
   * drift apart. The transaction is over when it returns. When it throws, nothing of it is applied, and the caller gets
   * an `ApplyFailedError`. A failure of the disk stops the node, also one that it catches. Any number of rows can be
   * changed, as long as the changes fit into memory.
   */
  apply(transaction: StateTransaction, request: Request, context: ApplyContext): Synchronous<Response>;
  /**
   * Rejects a request that is invalid whatever the state, by throwing or by returning a failure such as `false`: see
   * `StateMachine.validate`. It runs on the leader before the request is appended, and the caller gets an
   * `InvalidRequestError`. Synchronous. `apply` must still cope with such requests: an older release may have accepted them.
   */
  readonly validate?: (request: Request) => unknown;
  /**
   * The versions of the requests that this `apply` knows, `{ min, max }`. Which one holds is in its `context`: the cluster
   * goes on to a newer one as soon as all members have it. Default: only 1.
   */
  readonly versions?: RequestVersions | undefined;
  /**
   * Stop the node when `apply` throws, instead of failing the request? As all others do the same, that ends the
   * cluster. Default `false`; the same on all nodes.
   */
  readonly isThrowFatal?: boolean;
  /**
   * Purge the log as soon as the state is on the disk, and copy the state into a snapshot only for a peer that needs
   * one, or on request? Then the nodes don't compare their states, a lost `directory` is not rebuilt, and a backup needs
   * a snapshot first: see the README of this package. Default `false`; the same on all nodes.
   */
  readonly isSnapshotOnDemand?: boolean;
}

export const LMDB_STATE_MACHINE_OPTIONS: OptionNames<LmdbStateMachineOptions<unknown, unknown>> = {
  directory: 'text',
  ...LOCK_OPTIONS,
  apply: 'synchronous',
  validate: 'synchronous?',
  versions: true,
  isThrowFatal: 'flag?',
  isSnapshotOnDemand: 'flag?',
};
