/** Makes a survivor go on alone, after a majority of the voters is lost for good. */

import { CorruptionError, IdentityError, MembershipError } from '../base/errors.ts';
import { checkOptionNames, type OptionNames } from '../base/option-names.ts';
import type { HardState } from '../core/hard-state.ts';
import { COUNTER_MAX, type LogId, type LogIndex, type NodeId } from '../core/ids.ts';
import type { Membership } from '../core/membership/membership.ts';
import type { StoreIdentity } from '../ports/log-store.ts';
import { amendLog } from '../storage/wal/file-log-store.ts';
import { LogView } from '../storage/wal/log-view.ts';
import type { LogWrite } from '../storage/wal/log-writer.ts';
import { isDirectoryInUse, lockDirectory } from '../system/directory-lock.ts';
import { systemClock } from '../system/system-ports.ts';
import { findingText, type StorageIssue } from './finding.ts';
import { type BumpOptions, checkNode, membershipOf, newClusterId, recoveredEnd, recoveryEntries } from './new-owner.ts';
import { writeRecoveryNote } from './recovery-note.ts';
import { planSkip, type SkippedEntry } from './skipped-entry.ts';
import { isSnapshotSound, type SnapshotStatus } from './snapshot-survey.ts';
import { findStorage, type StoragePaths } from './storage-paths.ts';
import { conclude, readStorage, type StorageSurvey } from './survey.ts';
import { type OfflineOptions, WORK_OPTIONS, Work } from './work.ts';

/** Which survivor goes on alone. */
export interface RecoverQuorumOptions extends OfflineOptions, BumpOptions {
  /** The survivor's, as for `openDurableStorage`. No node may run on it. */
  readonly directory: string;
  /** Whose directory it is: for safety, the id has to be said. */
  readonly nodeId: NodeId;
  /** `host:port` under which others will reach it. Default: where they reached it so far. */
  readonly address?: string | undefined;
  /**
   * Leave out the request at this index, because no node can apply it: each would stop there for good. Then the only
   * voter of a cluster can be recovered, too.
   */
  readonly skipEntry?: LogIndex | undefined;
  /** Decides, with the plan at hand; the directory is locked meanwhile. Default: go on. */
  readonly confirm?: ((plan: RecoverQuorumPlan) => boolean | Promise<boolean>) | undefined;
  /** Make the plan, and change nothing. Default `false`. */
  readonly dryRun?: boolean | undefined;
}

const RECOVER_OPTIONS: OptionNames<RecoverQuorumOptions> = {
  ...WORK_OPTIONS,
  directory: 'text',
  nodeId: 'id',
  address: 'text?',
  skipEntry: 'count?',
  bumpIndex: 'count?',
  confirm: 'function?',
  dryRun: 'flag?',
};

/** What a recovery changes, and what that means. */
export interface RecoverQuorumPlan {
  readonly directory: string;
  readonly nodeId: NodeId;
  readonly before: RecoveryState;
  readonly after: RecoveryState;
  /** The index after which the log continues once the node has started; 0 if it continues after `after.lastLogId`. */
  readonly bumpIndex: LogIndex;
  /** Entries of unknown fate that become committed, `[fromIndex, toIndex)`; `null` when there are none. */
  readonly resurrected: { readonly fromIndex: LogIndex; readonly toIndex: LogIndex } | null;
  /** Members of the cluster as it was: what they hold beyond this node's log is lost, and they are shut out. */
  readonly lostMembers: readonly NodeId[];
  /** The log is removed, because it ends before, or contradicts, a snapshot that was about to replace it. */
  readonly isLogDiscarded: boolean;
  /** The request that is left out, and is lost with that; `null` for none. */
  readonly skipped: SkippedEntry | null;
}

/** Where the survivor stands. */
export interface RecoveryState {
  readonly identity: StoreIdentity;
  readonly hardState: HardState;
  readonly lastLogId: LogId;
  readonly committed: LogId;
  readonly membership: Membership;
}

/** What was done, or would be. */
export interface RecoverQuorumReport {
  readonly plan: RecoverQuorumPlan;
  /** `false` after a dry run, or when it was not confirmed. */
  readonly isDone: boolean;
}

/**
 * Appends an entry that makes the node the only voter, in a new term, and gives the store a new cluster id. Members of
 * the old cluster and this node refuse each other from then on. All of it happens in one commit. Nothing that was in
 * the log is changed, except for the entry that is to be left out; everything in it counts as committed. At its first
 * start the node moves its log to `bumpIndex`, so that no position or fencing token of the old cluster is used again.
 *
 * Of several survivors, take the one that `compareStorages` names: it has every write that was acknowledged by a majority
 * which included one of them, unless that survivor has lost entries (`mayHaveLostEntries`).
 * @throws StorageError when the directory is in use, or can't be read or written
 * @throws CorruptionError when the node could not start from what is there
 * @throws IdentityError when it is another node's
 * @throws MembershipError when there is nothing to recover from
 * @throws RangeError when the entry that is to be left out is none that could be, or `bumpIndex` is out of range
 */
export async function recoverQuorum(options: RecoverQuorumOptions): Promise<RecoverQuorumReport> {
  checkOptionNames('recoverQuorum', options, RECOVER_OPTIONS);
  const paths = await findStorage(options.directory);
  if (options.dryRun === true) {
    const isInUse = await isDirectoryInUse(paths.directory);
    return { plan: (await prepare(paths, isInUse, options)).plan, isDone: false };
  }
  const lock = await lockDirectory(paths.directory);
  try {
    const prepared = await prepare(paths, false, options);
    const isConfirmed = (await options.confirm?.(prepared.plan)) ?? true;
    if (isConfirmed) {
      await commit(paths, prepared);
    }
    return { plan: prepared.plan, isDone: isConfirmed };
  } finally {
    await lock.release();
  }
}

interface Prepared {
  readonly plan: RecoverQuorumPlan;
  readonly writes: readonly LogWrite[];
}

async function prepare(paths: StoragePaths, isInUse: boolean, options: RecoverQuorumOptions): Promise<Prepared> {
  const work = new Work(options);
  return await LogView.use(paths.log, isInUse, async (view) => {
    const survey = conclude(await readStorage({ paths, view, work, choose: chooseNewest(work) }));
    const { skipEntry } = options;
    const planned = planOf(survey, options);
    const skip = skipEntry === undefined ? null : await planSkip({ view, work }, survey, skipEntry);
    const plan = { ...planned, skipped: skip?.entry ?? null };
    return { plan, writes: [...(skip?.writes ?? []), ...writesOf(plan, survey)] };
  });
}

const NO_TERM = `the log has entries of terms up to ${COUNTER_MAX}, after which there is none: back it up and restore that, which numbers them anew`;

/** The newest one is read as a whole, as the node will rely on it. @internal */
export function chooseNewest(work: Work) {
  return async (
    found: readonly SnapshotStatus[],
    onFinding: (finding: StorageIssue) => void,
  ): Promise<readonly SnapshotStatus[]> => {
    for (const [i, { path }] of found.entries()) {
      if (await isSnapshotSound(path, work, onFinding)) {
        return found.slice(i);
      }
    }
    return [];
  };
}

function planOf(survey: StorageSurvey, options: RecoverQuorumOptions): Omit<RecoverQuorumPlan, 'skipped'> {
  const { nodeId } = options;
  const { paths, records, end, committed, isLogSuperseded } = survey;
  const identity = checkOwner(survey, options);
  const { membership } = survey.membership.effective;
  const known = membership.nodes.get(nodeId);
  const address = options.address ?? known?.addr;
  if (address === undefined) {
    throw new MembershipError(`node ${nodeId} is no member of the last membership that it knows: say its address`);
  }
  checkNode(nodeId, address);
  const { lastLogId, bumpIndex } = recoveredEnd(end, records.hardState.term, options);
  if (lastLogId.term >= COUNTER_MAX) {
    throw new CorruptionError(NO_TERM);
  }
  const { instanceId } = identity;
  return {
    directory: paths.directory,
    nodeId,
    before: { identity, hardState: records.hardState, lastLogId: end, committed, membership },
    after: {
      identity: { ...identity, clusterId: newClusterId(instanceId, identity) },
      hardState: { term: lastLogId.term, votedFor: nodeId, promiseMs: 0, lostUpTo: null },
      lastLogId,
      committed: lastLogId,
      membership: membershipOf({ nodeId, address, instanceId, metadata: known?.metadata ?? null }),
    },
    bumpIndex,
    resurrected: end.index > committed.index ? { fromIndex: committed.index + 1, toIndex: end.index + 1 } : null,
    lostMembers: [...membership.nodes.keys()].filter((id) => id !== nodeId),
    isLogDiscarded: isLogSuperseded,
  };
}

function checkOwner(survey: StorageSurvey, { nodeId, skipEntry }: RecoverQuorumOptions): StoreIdentity {
  const { paths, records, membership } = survey;
  const { identity } = records;
  if (identity.nodeId !== nodeId) {
    throw new IdentityError(`${paths.directory} belongs to node ${identity.nodeId}, not to node ${nodeId}`);
  }
  // The membership may be among what is missing.
  checkStartable(survey);
  const { configs } = membership.effective.membership;
  if (configs.length === 0) {
    throw new MembershipError(`node ${nodeId} belongs to no cluster: there is nothing to recover; bootstrap it`);
  }
  const { term, lostUpTo } = records.hardState;
  const isStartable = term < COUNTER_MAX && lostUpTo?.isConfirmed !== true && skipEntry === undefined;
  if (isStartable && configs.flat().every((id) => id === nodeId)) {
    throw new MembershipError(`node ${nodeId} is the only voter of its cluster already: start it, it needs no other`);
  }
  return identity;
}

/** Damage that keeps the node from starting keeps it from being recovered. @internal */
export function checkStartable({ paths, issues, records, covered }: StorageSurvey): void {
  const isHole = records.lastPurged.index > covered.index;
  const damage = issues.filter(({ severity, file }) => severity === 'corruption' && (isHole || file === paths.log));
  if (damage.length === 0) {
    return;
  }
  throw new CorruptionError(
    `${paths.directory} is damaged (${damage.map(findingText).join('; ')}): recover another survivor, or restore a backup`,
  );
}

function writesOf(
  { before, after, bumpIndex, isLogDiscarded }: RecoverQuorumPlan,
  { records, lastTimeMs }: StorageSurvey,
): readonly LogWrite[] {
  const entries = recoveryEntries({ lastLogId: after.lastLogId, bumpIndex }, after.membership, lastTimeMs);
  const discard: readonly LogWrite[] = [
    { type: 'truncate', fromIndex: records.lastPurged.index + 1 },
    { type: 'purge', upTo: before.lastLogId },
  ];
  return [
    ...(isLogDiscarded ? discard : []),
    { type: 'identity', identity: after.identity },
    { type: 'hard-state', hardState: after.hardState },
    { type: 'append', entries },
    { type: 'committed', committed: after.committed },
  ];
}

async function commit({ directory, log }: StoragePaths, { plan, writes }: Prepared): Promise<void> {
  const { identity, hardState, committed, lastLogId } = plan.before;
  const [{ clusterId }, { clusterId: newClusterId }] = [identity, plan.after.identity];
  const timeMs = systemClock.wallMs();
  await writeRecoveryNote(directory, { timeMs, clusterId, hardState, committed, lastLogId, newClusterId });
  await amendLog(log, identity, writes);
}
