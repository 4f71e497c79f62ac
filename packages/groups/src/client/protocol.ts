/** The requests that a client sends to a host. */

import type { NodeId } from 'zlayer-consensus';
import type { PeerRequest } from 'zlayer-consensus/ports';
import { schema as is, type Schema } from 'zlayer-consensus/toolkit';
import type { BackupOperations } from '../backup/protocol.ts';
import type { GroupPage, ListQuery } from '../catalogue/listing.ts';
import type { GroupName } from '../catalogue/names.ts';
import { peerRequest } from '../routing/router.ts';
import type { GroupsStatus } from '../status/status.ts';
import type { DivergedGroup, ReplacedGroup, ReplaceRequest } from '../upkeep/diverged-groups.ts';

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
 * The operations that a host serves through `ConsensusClient.call`, each as a pair `[arguments, result]`. All are
 * idempotent. The client sends one object with the arguments, and with the operation's name in the field `operation`.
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
  /** Starts or ends the draining of a host, which moves its replicas to other hosts. */
  drain: [{ readonly host: NodeId; readonly isDraining: boolean }, null];
  'drain-progress': [{ readonly host: NodeId }, { readonly isDraining: boolean; readonly replicaCount: number }];
  /** Returns a page of the IDs, above `after`, of the groups that need `upgrade`. See `Releases.listPending`. */
  'list-upgrades': [{ readonly after: number }, readonly number[]];
  /** Starts the group's replicas, if it exists, so that they move to the active request version of their kind. */
  upgrade: [{ readonly id: number }, null];
  /** Ends the hold of the group's timers and effects. Returns true if there was one. */
  'resume-effects': [GroupName, boolean];
  /** Returns a page of the groups, with IDs above `after`, whose replicas have different states. */
  'list-diverged': [{ readonly after: number }, readonly DivergedGroup[]];
  /** Overwrites the states that differ with the state of one replica. */
  'replace-state': [ReplaceRequest, ReplacedGroup];
  /** Deletes a group. The ID keeps a repeated call from deleting a later group with the same name. */
  delete: [GroupName & { readonly id: number; readonly force: boolean }, null];
}
