/** The requests that a client sends to a host. */

import type { NodeId } from 'zlayer-consensus';
import type { PeerRequest } from 'zlayer-consensus/ports';
import { schema as is, type Schema } from 'zlayer-consensus/toolkit';
import type { GroupPage, ListQuery } from '../catalogue/listing.ts';
import type { GroupName } from '../catalogue/names.ts';
import { peerRequest } from '../routing/router.ts';
import type { GroupsStatus } from '../status/status.ts';
import type { DivergedGroup, ReplacedGroup, ReplaceRequest } from '../upkeep/diverged-groups.ts';
import type { BackupOperations } from './protocol.ts';

/** The remote method that wraps a `propose` or `query` call for a group. It returns the wrapped call's response. */
export const GROUP_REQUEST = 'group-request';

export interface GroupRequest extends GroupName {
  /**
   * The ID of the group, or `null` for whichever group has the name. `propose` requires an ID, because a client session
   * belongs to one group, and is not valid in a later group with the same name.
   */
  readonly id: number | null;
  readonly request: PeerRequest;
}

export const groupRequest: Schema<GroupRequest> = is.object({
  kind: is.string,
  key: is.string,
  id: is.nullable(is.counter),
  request: peerRequest,
});

/** The result of the operation `locate`. */
export interface Location {
  readonly id: number;
  readonly addresses: readonly string[];
}

/**
 * The arguments and results of the operations that a host serves through `ConsensusClient.call`. All are idempotent.
 * The argument of the call is `{ operation, ...arguments }`.
 */
export interface Operations extends BackupOperations {
  /**
   * Creates the group if it does not exist, and returns its ID. `requestBytes` is the size of the write that will
   * follow. If that write is too large, no group is created.
   */
  create: [GroupName & { readonly requestBytes: number }, number];
  locate: [GroupName, Location | null];
  list: [ListQuery, GroupPage];
  status: [object, GroupsStatus];
  drain: [{ readonly host: NodeId; readonly isDraining: boolean }, null];
  'drain-progress': [{ readonly host: NodeId }, { readonly isDraining: boolean; readonly replicaCount: number }];
  /** See `Releases.listPending`. */
  'list-upgrades': [{ readonly after: number }, readonly number[]];
  /** Wakes a group, if it exists. */
  upgrade: [{ readonly id: number }, null];
  'list-diverged': [{ readonly after: number }, readonly DivergedGroup[]];
  'replace-state': [ReplaceRequest, ReplacedGroup];
  /** Deletes a group. The ID keeps a repeated call from deleting a later group with the same name. */
  delete: [GroupName & { readonly id: number; readonly force: boolean }, null];
}
