/** `GroupClient.replaceState`: repairs one group, or all groups, whose replicas have different states. */

import type { CallOptions, NodeId } from 'zlayer-consensus';
import {
  CALL_OPTIONS,
  checkOptions,
  Deadline,
  REPLACE_STATE_TIMEOUT_MS,
  required,
  rule,
  thrownOf,
} from 'zlayer-consensus/toolkit';
import type { GroupName } from '../catalogue/names.ts';
import { isGroupName } from '../catalogue/names.ts';
import type { ReplacedGroup } from '../upkeep/diverged-groups.ts';
import type { BatchDeps } from './batch.ts';

/** The options of `GroupClient.replaceState`. `timeoutMs` applies to each group, and defaults to 600,000. */
export interface ReplaceStateOptions extends CallOptions {
  /** The group to repair, or `all` for every group whose replicas have different states. */
  readonly group: GroupName | 'all';
  /**
   * The host whose state is correct. Default: a host whose state agrees with the majority. If no majority agrees, this
   * option is required.
   */
  readonly from?: NodeId | undefined;
  /**
   * The hosts that receive the state of `from`. Default: the hosts that differ from the majority
   * (`DivergedGroup.fenced`), or that disagree without a majority (`DivergedGroup.split`). If `from` is itself among
   * them, the default is all other hosts of the group.
   */
  readonly to?: readonly NodeId[] | undefined;
}

/** The result of `GroupClient.replaceState`. */
export interface ReplaceStateReport {
  readonly replaced: readonly ReplacedGroup[];
  /** With `all`: the groups for which the call failed. The call continues with the next group after a failure. */
  readonly failed: readonly (GroupName & { readonly message: string })[];
}

const isHostId = (value: unknown): boolean => Number.isSafeInteger(value) && Number(value) > 0;

const OPTIONS = {
  ...CALL_OPTIONS,
  group: required(rule("{ kind, key } or 'all'", (value) => value === 'all' || isGroupName(value))),
  from: rule('a host ID', isHostId),
  to: rule('an array of host IDs', (value) => Array.isArray(value) && value.every(isHostId)),
};

/** @internal */
export async function replaceStates(
  { clock, operate }: BatchDeps,
  options: ReplaceStateOptions,
): Promise<ReplaceStateReport> {
  checkOptions('replaceState', options, OPTIONS);
  const { group, from = null, to = null, signal, timeoutMs = REPLACE_STATE_TIMEOUT_MS } = options;
  const newDeadline = (): Deadline => new Deadline(clock, { signal }, timeoutMs);
  const replace = ({ kind, key }: GroupName): Promise<ReplacedGroup> =>
    operate('replace-state', { kind, key, from, to }, newDeadline());
  if (group !== 'all') {
    return { replaced: [await replace(group)], failed: [] };
  }
  const replaced: ReplacedGroup[] = [];
  const failed: (GroupName & { message: string })[] = [];
  let after = 0;
  for (;;) {
    const page = await operate('list-diverged', { after }, newDeadline());
    if (page.length === 0) {
      return { replaced, failed };
    }
    for (const { id, kind, key } of page) {
      after = id;
      try {
        replaced.push(await replace({ kind, key }));
      } catch (error) {
        signal?.throwIfAborted();
        failed.push({ kind, key, message: thrownOf(error).message });
      }
    }
  }
}
