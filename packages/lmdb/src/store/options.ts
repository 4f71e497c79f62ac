/** The options of `LmdbStateMachine`. */

import type { Migrations } from 'zlayer-consensus';
import type { RequestVersions } from 'zlayer-consensus/ports';
import type { LockOptions } from 'zlayer-consensus/storage/files';
import type { ApplyContext, Synchronous } from 'zlayer-consensus/storage/memory';
import {
  BOOLEAN,
  LOCK_OPTIONS,
  type OptionRules,
  type Rule,
  required,
  rule,
  STRING,
  SYNC_FUNCTION,
} from 'zlayer-consensus/toolkit';
import type { StateTransaction } from '../rows/state-transaction.ts';

/** Options for `LmdbStateMachine`. */
export interface LmdbStateMachineOptions<Request, Response> extends LockOptions {
  /** A directory on a local disk, used by this state machine only. It is created if it does not exist. */
  readonly directory: string;
  /**
   * Applies a request to the state. It must be synchronous and deterministic: if it uses anything but its arguments,
   * the replicas diverge. While it runs, `Date.now()` is `context.timeMs`, and `Math.random()` is seeded from the entry.
   * The transaction is valid only until `apply` returns. `maxChangeBytes` limits what a request may change.
   *
   * If `apply` throws, its changes are rolled back and the caller gets an `ApplyFailedError`. A disk failure stops the
   * node, even if `apply` catches the error.
   */
  apply(transaction: StateTransaction, request: Request, context: ApplyContext): Synchronous<Response>;
  /**
   * Rejects a request that is invalid in any state, by throwing or by returning `false` (see
   * `StateMachine.validate`). It runs synchronously on the leader before the request is appended, and the caller gets
   * an `InvalidRequestError`. `apply` must still handle such requests, because an older release may have accepted them.
   */
  readonly validate?: (request: Request) => unknown;
  /**
   * The range of request versions that `apply` supports, `{ min, max }`. The active version is `context.version`. The
   * cluster switches to a newer version as soon as all members support it. Default: version 1 only.
   */
  readonly versions?: RequestVersions | undefined;
  /** Changes the shape of the state when a version is activated. See `Migrations`. Default: none. */
  readonly migrations?: Migrations<StateTransaction> | undefined;
  /**
   * If true, an exception from `apply` stops the node instead of failing the request. Every node applies the same
   * request, so this stops the entire cluster. It must be the same on all nodes. Default `false`.
   */
  readonly fatalApplyErrors?: boolean;
  /**
   * Limits what one request or migration may change, in bytes of memory. The lowest value among the members applies. Beyond
   * it, a request fails with `TOO_MANY_CHANGES`. Default: three quarters of the heap, or `Infinity` with `fatalApplyErrors`.
   * See docs/reference/limits.md.
   */
  readonly maxChangeBytes?: number | undefined;
  /** Called after each LMDB transaction with its duration in milliseconds, for metrics. It must not throw. */
  readonly onWrite?: ((durationMs: number) => void) | undefined;
}

export const MAX_CHANGE_BYTES: Rule<number> = rule(
  'a number of at least 1',
  (value) => typeof value === 'number' && value >= 1,
);

export const LMDB_STATE_MACHINE_OPTIONS: OptionRules<LmdbStateMachineOptions<unknown, unknown>> = {
  directory: required(STRING),
  ...LOCK_OPTIONS,
  apply: required(SYNC_FUNCTION),
  validate: SYNC_FUNCTION,
  versions: true,
  migrations: true,
  fatalApplyErrors: BOOLEAN,
  maxChangeBytes: MAX_CHANGE_BYTES,
  onWrite: SYNC_FUNCTION,
};
