/** Tells a stopped node where another member is now. */

import { MembershipError } from '../base/errors.ts';
import { checkOptionNames, type OptionNames } from '../base/option-names.ts';
import type { NodeId } from '../core/ids.ts';
import type { BasicNode } from '../core/membership/membership.ts';
import { readMovedMembers, writeMovedMembers } from '../storage/data-directory.ts';
import { LogView } from '../storage/wal/log-view.ts';
import { lockDirectory } from '../system/directory-lock.ts';
import { checkNode } from './new-owner.ts';
import { findStorage } from './storage-paths.ts';
import { conclude, readStorage } from './survey.ts';
import { type OfflineOptions, WORK_OPTIONS, Work } from './work.ts';

/** Which member is elsewhere, and where. */
export interface SetAddressOptions extends OfflineOptions {
  /** Of the node that is to find the other one, as for `openDurableStorage`. No node may run on it. */
  readonly directory: string;
  /** The member that moved. */
  readonly member: NodeId;
  /** `host:port` under which the node of this directory reaches it now. */
  readonly address: string;
}

const SET_ADDRESS_OPTIONS: OptionNames<SetAddressOptions> = {
  ...WORK_OPTIONS,
  directory: 'text',
  member: true,
  address: 'text',
};

/** What the node believes from now on. */
export interface SetAddressReport {
  readonly directory: string;
  readonly member: NodeId;
  readonly address: string;
  /** Where the log says that it is. */
  readonly loggedAddress: string;
}

/**
 * Notes the address beside the log, which stays as it is: the node asks there when it hears no leader, and goes on only if
 * the store that answers is that of the member. The next leader notes the new addresses of all in the log.
 * @throws StorageError when the directory is in use, or can't be read or written
 * @throws MembershipError when there is no such member, or it is the node of this directory itself
 */
export async function setAddress(options: SetAddressOptions): Promise<SetAddressReport> {
  checkOptionNames('setAddress', options, SET_ADDRESS_OPTIONS);
  const { member, address } = options;
  checkNode(member, address);
  const { directory, ...paths } = await findStorage(options.directory);
  const lock = await lockDirectory(directory);
  try {
    const { records, membership } = await LogView.use(paths.log, false, async (view) =>
      conclude(await readStorage({ paths: { directory, ...paths }, view, work: new Work(options) })),
    );
    const known = requireOther(member, records.identity.nodeId, membership.effective.membership.nodes);
    await writeMovedMembers(directory, new Map([...(await readMovedMembers(directory)), [member, address]]));
    return { directory, member, address, loggedAddress: known.addr };
  } finally {
    await lock.release();
  }
}

function requireOther(member: NodeId, own: NodeId, nodes: ReadonlyMap<NodeId, BasicNode>): BasicNode {
  if (member === own) {
    throw new MembershipError(
      `this is the directory of node ${member} itself: start it with its new address, and it tells the others`,
    );
  }
  const node = nodes.get(member);
  if (node !== undefined) {
    return node;
  }
  throw new MembershipError(`node ${member} is no member; the members are ${[...nodes.keys()].join(', ') || 'none'}`);
}
