/** Lists the groups of the catalogue in pages, and decides which groups a caller may see. */

import { type CallOptions, ConsensusError, type NodeId } from 'zlayer-consensus';
import {
  BOOLEAN,
  CALL_OPTIONS,
  type Caller,
  COUNT,
  checkOptions,
  type Deadline,
  type OptionRules,
  requestAccess,
  rule,
  STRING,
} from 'zlayer-consensus/toolkit';
import type { Catalogue } from './catalogue.ts';
import { type GroupRecord, listedIndex } from './catalogue-state.ts';
import type { GroupName } from './names.ts';

/** Selects a page of `list`. */
export interface ListQuery {
  /** Only groups of this kind. Default: all. */
  readonly kind?: string | undefined;
  /** The `next` of the previous page. Default: the first page. */
  readonly after?: number | undefined;
  /** The maximum number of groups, from 1 to 1,000. Default 1,000. */
  readonly limit?: number | undefined;
}

/** The options of `list`. */
export interface ListOptions extends ListQuery, CallOptions {}

/** A group in the result of `list`. */
export interface ListedGroup extends GroupName {
  /** The ID of the group, which differs from the ID of any earlier group with the same name. */
  readonly id: number;
  /** The hosts to which its replicas are assigned. */
  readonly hosts: readonly NodeId[];
}

/** The result of `list`. */
export interface GroupPage {
  /** The groups, in the order of their creation. The list may be short, or empty, even if more pages follow. */
  readonly groups: readonly ListedGroup[];
  /** The value of `after` for the next page; `null` if this is the last one. */
  readonly next: number | null;
}

/** The maximum number of groups that are examined for one page. It also limits the calls to the `authorize` hook. */
const PAGE_GROUPS_MAX = 1000;

const QUERY_RULES: OptionRules<ListQuery> = {
  kind: STRING,
  after: COUNT,
  limit: rule(
    `an integer from 1 to ${PAGE_GROUPS_MAX}`,
    (value) => typeof value === 'number' && Number.isInteger(value) && value >= 1 && value <= PAGE_GROUPS_MAX,
  ),
};

/** @internal */
export const LIST_OPTIONS: OptionRules<ListOptions> = { ...CALL_OPTIONS, ...QUERY_RULES };

/** The options of `delete`. */
export interface DeleteOptions extends CallOptions {
  /**
   * Deletes the group without waiting for its replicas to commit the deletion. Use it for a group that has lost its
   * quorum. Replicas that still work may then acknowledge calls until their hosts learn of the deletion. To keep their
   * data, first make a backup with `force`. A client needs the role `admin`. Default false.
   */
  readonly force?: boolean | undefined;
}

/** @internal */
export const DELETE_OPTIONS: OptionRules<DeleteOptions> = { ...CALL_OPTIONS, force: BOOLEAN };

/**
 * Returns one page, linearizably.
 * @param caller - The client whose permissions filter the page. Omitted for the application on this host.
 * @throws TypeError or RangeError for an invalid query, and the errors of a linearizable read
 * @internal
 */
export async function listGroups(
  catalogue: Catalogue,
  query: ListQuery,
  deadline: Deadline,
  caller?: Caller,
): Promise<GroupPage> {
  const { kind, after = 0, limit = PAGE_GROUPS_MAX } = query;
  checkOptions('list', { kind, after, limit }, QUERY_RULES);
  await catalogue.sync(deadline);
  // The records are collected first, because the catalogue may change while the `authorize` hook is awaited below.
  const records: GroupRecord[] = [];
  for (const record of catalogue.state.groups.values()) {
    const isOfKind = kind === undefined || record.kind === kind;
    if (listedIndex(record) > after && isOfKind) {
      records.push(record);
    }
    // The additional record shows that another page follows.
    if (records.length > PAGE_GROUPS_MAX) {
      break;
    }
  }
  const groups: ListedGroup[] = [];
  // Pages are delimited by `listedIndex`, the index of the catalogue's log at which a group was added.
  let lastIndex = after;
  for (const [examinedCount, record] of records.entries()) {
    if (groups.length === limit || examinedCount === PAGE_GROUPS_MAX) {
      return { groups, next: lastIndex };
    }
    lastIndex = listedIndex(record);
    if (await mayView(caller, 'list', record)) {
      groups.push({
        id: record.id,
        kind: record.kind,
        key: record.key,
        hosts: record.replicas.map(({ host }) => host),
      });
    }
  }
  return { groups, next: null };
}

/**
 * True if the `authorize` hook lets the caller see this group in a list or status. A hook that confines each caller to
 * its own groups thereby hides the keys of all other groups.
 * @internal
 */
export async function mayView(
  caller: Caller | undefined,
  method: 'list' | 'status',
  { kind, key }: GroupName,
): Promise<boolean> {
  try {
    if (caller !== undefined) {
      await requestAccess(caller, [{ method, role: 'read', group: { kind, key }, argument: { operation: method } }]);
    }
    return true;
  } catch (error) {
    if (ConsensusError.is(error) && error.code === 'PERMISSION_DENIED') {
      return false;
    }
    throw error;
  }
}
