/** Is this a change of the membership at all? Whether it is possible is for the leader to say. */

import { checkNodeIds, checkObject } from '../base/arguments.ts';
import { describeValue } from '../base/errors.ts';
import { checkOptionNames } from '../base/option-names.ts';
import type { MembershipChange } from '../core/membership/change.ts';
import { checkNodeInfos, type NodeInfo } from './node-info.ts';

/** What each change says besides its type. */
const PARTS: { readonly [Type in MembershipChange['type']]: 'ids' | 'nodes' | 'changes' } = {
  'add-voter-ids': 'ids',
  'add-voters': 'nodes',
  'remove-voters': 'ids',
  'replace-all-voters': 'ids',
  'add-nodes': 'nodes',
  'set-nodes': 'nodes',
  'remove-nodes': 'ids',
  'replace-all-nodes': 'nodes',
  batch: 'changes',
};

/** @throws TypeError, RangeError */
export function checkChange(change: MembershipChange<NodeInfo>): void {
  checkObject('a change of the membership', change);
  const { type } = change;
  if (!Object.hasOwn(PARTS, type)) {
    const types = Object.keys(PARTS).join(', ');
    throw new TypeError(
      `the type of a change is one of ${types}, not ${describeValue(type)}; to name all voters, give their ids as an array`,
    );
  }
  checkOptionNames(`the change '${type}'`, change as object, { type: true, [PARTS[type]]: true });
  if ('ids' in change) {
    checkNodeIds(change.ids);
  } else if ('nodes' in change) {
    checkNodeInfos(change.nodes);
  } else {
    checkChanges(change.changes);
  }
}

function checkChanges(changes: readonly MembershipChange<NodeInfo>[]): void {
  if (!Array.isArray(changes)) {
    throw new TypeError(`changes are given as an array, not as ${describeValue(changes)}`);
  }
  for (const part of changes) {
    checkChange(part);
  }
}
