/**
 * The points at which `startNode`, a host and an application of `zlayer-consensus/app` extend a node. All are optional.
 */

import type { CallOptions } from '../../base/deadline.ts';
import type { Caller } from '../../base/ports/access.ts';
import type { InboundRequestOptions, PeerRequest } from '../../base/ports/network.ts';
import type { AppliedState, StateSnapshot } from '../../base/ports/state-machine.ts';
import type { AppStatus, GroupMetrics } from '../../base/telemetry/metrics.ts';
import type { NodeId } from '../../core/ids.ts';

/** A view of the whole state, in a format that the state machine's `restore` accepts. */
export interface StateCopy extends Pick<StateSnapshot, 'codecId' | 'chunks' | 'close'> {
  readonly applied: AppliedState;
}

export interface NodeHooks {
  /** Converts the decoded request of a client into the one that is appended, or rejects with a `ConsensusError`. */
  prepareRequest?: (request: unknown) => Promise<unknown>;
  /** Answers queries, unless the node has an `onQuery` handler. It validates `options`, which are `ReadOptions`. */
  query?: (query: unknown, options: object) => Promise<unknown>;
  /** Sees every remote call first. Returns `null` to leave the call to this node. */
  intercept?: (from: NodeId, request: PeerRequest, options: InboundRequestOptions) => Promise<Uint8Array> | null;
  /** Called on the leader before it appends a request. Throws a `ConsensusError` to reject it. */
  checkProposal?: () => void;
  /** Accepts requests below `minFreeDiskBytes`, for a node whose requests are needed to free up space. */
  ignoresDiskSpace?: boolean;
  /** For the backup of a group whose snapshots hold only a log position (`IN_PLACE_FORMAT`). */
  copyState?: () => Promise<StateCopy>;
  appStatus?: () => AppStatus;
  /**
   * Set on the node of a host. `status` resolves with what the caller may see of the groups, as plain data. @internal
   */
  groups?: { readonly metrics: () => GroupMetrics; readonly status: (caller: Caller) => Promise<object> };
  /** Set on the node of a host. Resolves with false if none of its replicas may have lost entries. @internal */
  acceptLossOfReplicas?: (options: CallOptions) => Promise<boolean>;
}
