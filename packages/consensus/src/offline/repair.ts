/** Small changes to the data directory of a stopped node. They require access to the directory, not a credential. */

import { MOVED_MEMBERS_FILE, readAddresses, writeAddresses } from '../adapters/storage/data-directory.ts';
import { amendLog } from '../adapters/storage/wal/file-log-store.ts';
import { LogView } from '../adapters/storage/wal/log-view.ts';
import { lockDirectory } from '../adapters/system/directory-lock.ts';
import { MembershipError, ProtocolError } from '../base/errors.ts';
import { checkOptions, type OptionRules, required, STRING } from '../base/validation.ts';
import type { NodeId } from '../core/ids.ts';
import type { BasicNode } from '../core/membership/membership.ts';
import { checkNode } from './new-cluster.ts';
import { OFFLINE_OPTIONS, type OfflineOptions } from './progress.ts';
import { findStorage, scanStorage } from './scan.ts';

/** The options of `setAddress`. */
export interface SetAddressOptions extends OfflineOptions {
  /** The data directory of the node that needs the new address. The node must be stopped. */
  readonly directory: string;
  /** The ID of the member that has moved. */
  readonly member: NodeId;
  /** The member's new `host:port`. */
  readonly address: string;
}

const SET_ADDRESS_OPTIONS: OptionRules<SetAddressOptions> = {
  ...OFFLINE_OPTIONS,
  directory: required(STRING),
  member: true,
  address: required(STRING),
};

/** The result of `setAddress`. */
export interface SetAddressReport {
  readonly directory: string;
  readonly member: NodeId;
  readonly address: string;
  /** The member's previous address, as recorded in the node's membership. */
  readonly loggedAddress: string;
}

/**
 * Gives a stopped node the new address of another member. The address is stored in `moved.json`, and the log is not
 * changed. The node tries the address while it has no leader, and uses it only if the peer there has the member's
 * instance ID. The next leader records the new addresses in the log.
 * @throws StorageError if the directory is in use, or cannot be read or written
 * @throws MembershipError if `member` is not a member, or is the node that owns the directory
 */
export async function setAddress(options: SetAddressOptions): Promise<SetAddressReport> {
  checkOptions('setAddress', options, SET_ADDRESS_OPTIONS);
  const { member, address } = options;
  checkNode(member, address);
  const paths = await findStorage(options.directory);
  const { directory } = paths;
  const lock = await lockDirectory(directory);
  try {
    const { identity, membership } = await LogView.use(paths.log, false, (view) =>
      scanStorage({ paths, view }, options),
    );
    const known = findOtherMember(member, identity.nodeId, membership.effective.membership.nodes);
    const moved = new Map(await readAddresses(directory, MOVED_MEMBERS_FILE));
    moved.set(member, address);
    await writeAddresses(directory, MOVED_MEMBERS_FILE, moved);
    return { directory, member, address, loggedAddress: known.addr };
  } finally {
    await lock.release();
  }
}

function findOtherMember(member: NodeId, own: NodeId, nodes: ReadonlyMap<NodeId, BasicNode>): BasicNode {
  if (member === own) {
    throw new MembershipError(
      `this directory belongs to node ${member} itself: start it with its new address, which it announces to the others`,
    );
  }
  const node = nodes.get(member);
  if (node !== undefined) {
    return node;
  }
  throw new MembershipError(
    `node ${member} is not a member; the members are ${[...nodes.keys()].join(', ') || 'none'}`,
  );
}

/**
 * Lets a stopped node vote normally although it may have lost entries. **This can lose acknowledged writes**; see
 * `ConsensusNode.acceptLogLoss`, which does the same on a running node. On a host of groups, this function covers only
 * the catalogue (the list of groups), and not the groups themselves.
 * @throws StorageError if the directory is in use, or cannot be read or written
 * @throws ProtocolError if the node has lost no entries
 */
export async function clearLossMark(directory: string): Promise<void> {
  const paths = await findStorage(directory);
  const lock = await lockDirectory(paths.directory);
  try {
    const { identity, image } = await LogView.use(paths.log, false, async ({ log }) => log);
    if (image.hardState.lostUpTo === null) {
      throw new ProtocolError(`node ${identity.nodeId} has lost no entries: use a node that reports LOG_INCOMPLETE`);
    }
    await amendLog(paths.log, identity, [{ type: 'hard-state', hardState: { ...image.hardState, lostUpTo: null } }]);
  } finally {
    await lock.release();
  }
}
