/**
 * Finds the snapshot that holds the final state of a stopped cluster with a state in memory. It only reads, and takes
 * no lock, so the directories may be on a read-only mount.
 *
 * 1. The most up-to-date log has every committed entry if its node could win an election with the votes of the given
 *    directories (§5.4.1).
 * 2. The newest snapshot is a prefix of that log. It is final unless a later request could have been committed. A saved
 *    commit index can lag, so only the logs can rule that out: too few voters have ever stored the request.
 */

import { MEM_STATE_CODEC_ID } from '../adapters/storage/memory/state-format.ts';
import { LogView } from '../adapters/storage/wal/log-view.ts';
import { isDirectoryInUse } from '../adapters/system/directory-lock.ts';
import { CorruptionError, IdentityError, MembershipError, SnapshotError, StorageError } from '../base/errors.ts';
import type { StoreIdentity } from '../base/ports/log-store.ts';
import { standingOf } from '../base/verdict.ts';
import { hasRequests } from '../codec/session-bytes.ts';
import { compareLogIds, isSameLogId, type LogId, type NodeId } from '../core/ids.ts';
import { countMajorities, isVotingStore, type Membership, voterIds } from '../core/membership/membership.ts';
import { type OfflineOptions, ProgressTracker } from './progress.ts';
import { storedVerdict } from './recover-quorum.ts';
import {
  findOwningPackage,
  findStorage,
  listIssues,
  listLogCorruption,
  type StorageScan,
  scanStorage,
} from './scan.ts';
import { formatIssue, isCorruption, listDirectory, type SnapshotStatus, walkLog } from './scan-files.ts';

/** A snapshot, and the node that has it. */
export interface FinalSnapshot extends SnapshotStatus {
  readonly directory: string;
  readonly source: StoreIdentity;
}

/** If busy nodes stop in turn, the last two can both store a request that neither applies. */
const RESTART =
  'start the nodes with the release that keeps the state in memory, wait until they are ready, and stop them gracefully and at the same time';
const SLOW_SNAPSHOT_HINT = 'If a node logs "stopping without a snapshot", raise storageTimeoutMs';

/**
 * Reads the directories of stopped nodes of one cluster.
 * @throws the errors of `convertStoppedCluster` that concern a single directory, and IdentityError
 */
export async function scanStoppedNodes(
  directories: readonly string[],
  options: OfflineOptions,
): Promise<readonly StorageScan[]> {
  const scans: StorageScan[] = [];
  for (const directory of directories) {
    options.signal?.throwIfAborted();
    scans.push(await scanStoppedNode(directory, options).catch((error) => rethrowWithRemedy(error, directory)));
  }
  const [first] = scans;
  const other = scans.find(({ identity }) => identity.clusterId !== first?.identity.clusterId);
  if (first !== undefined && other !== undefined) {
    const describe = ({ paths, identity }: StorageScan): string =>
      `${paths.directory} belongs to cluster ${identity.clusterId ?? 'none'}`;
    throw new IdentityError(
      `${describe(first)}, but ${describe(other)}: pass only the directories of the cluster that has served last`,
    );
  }
  return scans;
}

/** Adds the remedy to a `CorruptionError` from reading a directory. */
export function rethrowWithRemedy(error: unknown, directory: string): never {
  if (error instanceof CorruptionError) {
    const remedy = 'leave it out, or restore a backup if no other node is intact';
    throw new CorruptionError(`${directory} is corrupt (${error.message}): ${remedy}`, error);
  }
  throw error;
}

async function scanStoppedNode(directory: string, options: OfflineOptions): Promise<StorageScan> {
  const paths = await findStorage(directory);
  const owner = await findOwningPackage(paths);
  if (owner !== null) {
    throw new StorageError(
      `${paths.directory} belongs to zlayer-${owner}: pass the directories of nodes that keep their state in memory`,
    );
  }
  await checkNotInUse(paths.directory);
  // A release for LMDB that was started here by mistake has left an empty state, which does not matter.
  const scan = await LogView.use(paths.log, false, (view) => scanStorage({ paths, view, ignoresState: true }, options));
  await checkInMemory(scan);
  if (listLogCorruption(scan).length > 0) {
    throw new CorruptionError(listIssues(scan).filter(isCorruption).map(formatIssue).join('; '));
  }
  await checkTrusted(scan);
  return scan;
}

async function checkNotInUse(directory: string): Promise<void> {
  if (await isDirectoryInUse(directory)) {
    throw new StorageError(`${directory} is in use: stop all nodes of the cluster gracefully, and keep them stopped`);
  }
}

async function checkInMemory({ paths, snapshots }: StorageScan): Promise<void> {
  const remedy = 'pass the directories of nodes that keep their state in memory';
  const codecId = snapshots[0]?.snapshot.codecId;
  if (codecId === undefined) {
    const stateFiles = (await listDirectory(paths.state)) ?? [];
    if (stateFiles.length > 0) {
      throw new SnapshotError(`${paths.directory} already has its state on disk, in ${paths.state}: ${remedy}`);
    }
  } else if (!codecId.endsWith(MEM_STATE_CODEC_ID)) {
    throw new SnapshotError(`${paths.directory} has a state in the format '${codecId}': ${remedy}`);
  }
}

/** A majority can be wrong, so one disputed state is refused even if another node has the newest snapshot. */
async function checkTrusted({ paths, identity }: StorageScan): Promise<void> {
  const standing = standingOf(await storedVerdict(paths, identity));
  const remedy = 'start the cluster, choose a state with `zlayer-consensus replace-state`, and stop it gracefully';
  if (standing === 'fenced') {
    throw new StorageError(
      `the state in ${paths.directory} is fenced: ${remedy}. If the other nodes have the correct state, you can leave this directory out instead`,
    );
  }
  if (standing === 'split') {
    throw new StorageError(`the state in ${paths.directory} differs from others, and no majority agrees: ${remedy}`);
  }
}

/** @throws StorageError if a node has been started since the scan */
export async function checkStillStopped(scans: readonly StorageScan[]): Promise<void> {
  for (const { paths, log } of scans) {
    await checkNotInUse(paths.directory);
    const last = await LogView.use(paths.log, false, async (view) => view.log.image.bounds.last);
    if (!isSameLogId(last, log.lastLogId)) {
      throw new StorageError(`a node has run on ${paths.directory} meanwhile: keep all nodes stopped, and try again`);
    }
  }
}

/**
 * Returns a snapshot that includes every request that could have been committed.
 * @throws MembershipError if the directories are too few to tell
 * @throws StorageError if there is no such snapshot, or the directories contradict each other
 */
export async function findFinalSnapshot(
  scans: readonly StorageScan[],
  options: OfflineOptions,
): Promise<FinalSnapshot> {
  const newest = newestOf(scans);
  checkQuorum(scans, newest);
  const [found] = scans
    .flatMap(({ paths, identity, snapshots }) =>
      snapshots.map((status) => ({ ...status, directory: paths.directory, source: identity })),
    )
    .sort((a, b) => b.snapshot.meta.lastLogId.index - a.snapshot.meta.lastLogId.index);
  if (found === undefined) {
    throw new StorageError(
      `none of the directories has an intact snapshot: ${RESTART}. ${missingSnapshotCause(scans)}`,
    );
  }
  const { lastLogId, membership } = found.snapshot.meta;
  const laterMemberships = newest.log.memberships.filter(({ logId }) => logId.index > lastLogId.index);
  const memberships = [membership, ...laterMemberships].map((stored) => stored.membership);
  // A snapshot has only committed entries, so a majority has stored its last one.
  if (!memberships.some((each) => mayHaveCommitted(scans, each, lastLogId))) {
    throw outdatedCopiesError(scans, found);
  }
  const request = await findRequestAfter(newest, lastLogId, options);
  if (request === null) {
    return found;
  }
  const isKnownCommitted = scans.some(({ committed }) => committed.index >= request.index);
  if (isKnownCommitted || memberships.some((each) => mayHaveCommitted(scans, each, request))) {
    const problem = `the newest snapshot, in ${found.directory}, ends at entry ${lastLogId.index}, but the request at entry ${request.index} ${isKnownCommitted ? 'is' : 'may have been'} committed`;
    const absent = absentVoters(scans, newest.membership.effective.membership);
    const remedy =
      absent.length === 0
        ? RESTART
        : `add the directory of ${nameNodes(absent)}. If that is not enough, ${RESTART}. Before you stop them, remove any member that is lost`;
    throw new StorageError(`${problem}: ${remedy}. ${missingSnapshotCause(scans)}`);
  }
  return found;
}

/** Returns the newest snapshot of each other directory if it has the same requests as `final`, and so should have its state. */
export async function findEquivalentSnapshots(
  scans: readonly StorageScan[],
  final: FinalSnapshot,
  options: OfflineOptions,
): Promise<readonly FinalSnapshot[]> {
  const newest = newestOf(scans);
  // A node that has stopped right after it received a snapshot still has its old log, which lacks the later requests.
  const logStart = isSameLogId(newest.log.lastLogId, newest.end) ? newest.lastPurged : newest.end;
  const equivalent: FinalSnapshot[] = [];
  for (const { paths, identity, snapshots } of scans) {
    const [status] = snapshots;
    if (status === undefined || status.path === final.path || status.snapshot.meta.lastLogId.index < logStart.index) {
      continue;
    }
    const request = await findRequestAfter(newest, status.snapshot.meta.lastLogId, options);
    if (request === null || request.index > final.snapshot.meta.lastLogId.index) {
      equivalent.push({ ...status, directory: paths.directory, source: identity });
    }
  }
  return equivalent;
}

/** Explains why no snapshot has the last request. A node that starts rebuilds a corrupt snapshot from its log. */
function missingSnapshotCause(scans: readonly StorageScan[]): string {
  const corruption = scans.flatMap(({ fileIssues }) => fileIssues.filter(isCorruption));
  return corruption.length === 0 ? SLOW_SNAPSHOT_HINT : `Corrupt snapshots: ${corruption.map(formatIssue).join('; ')}`;
}

function newestOf(scans: readonly StorageScan[]): StorageScan {
  return scans.reduce((a, b) => (compareLogIds(a.end, b.end) >= 0 ? a : b));
}

function outdatedCopiesError(scans: readonly StorageScan[], { directory, snapshot }: FinalSnapshot): StorageError {
  const { lastLogId } = snapshot.meta;
  const behind = scans.filter((scan) => compareLogIds(lastEverStored(scan), lastLogId) < 0);
  return new StorageError(
    `${directory} has applied entry ${lastLogId.index}, but a majority of the voters lack it, so at least one of ` +
      `${behind.map(({ paths }) => paths.directory).join(', ')} is an outdated copy: copy them again, into empty directories`,
  );
}

/** Counts the votes that `newest` would get. A node that may have lost later entries does not count. */
function checkQuorum(scans: readonly StorageScan[], newest: StorageScan): void {
  const { membership } = newest.membership.effective;
  if (membership.configs.length === 0) {
    throw new MembershipError(`${newest.paths.directory} belongs to no cluster: pass the directories of the voters`);
  }
  const isCovered = (scan: StorageScan): boolean => compareLogIds(lastEverStored(scan), newest.end) <= 0;
  const grantsVote = (id: NodeId): boolean => isTrueOfVoter(scansOf(scans, membership, id), isCovered);
  if (countMajorities(membership, grantsVote) === membership.configs.length) {
    return;
  }
  const voters = membership.configs.map((ids) => nameNodes(ids)).join(', and of ');
  const absent = absentVoters(scans, membership);
  const remedies = scans
    .filter((scan) => !isCovered(scan))
    .map(({ paths }) => `${paths.directory} may have lost entries, and does not count until you ${RESTART}`);
  if (absent.length > 0) {
    remedies.unshift(`Add the directory of ${nameNodes(absent)}`);
  }
  throw new MembershipError(
    `the newest state is certain only with the directories of a majority of ${voters}. ${remedies.join('. ')}. ` +
      `If a majority is permanently lost, run \`zlayer-consensus recover-quorum\` on ${newest.paths.directory}, which can lose writes; then start that node, stop it gracefully, and pass only its directory`,
  );
}

/**
 * True if a majority of one voter set may have stored the entry. One set is enough even in a joint config, because the
 * leader may have left that config before it committed the entry.
 */
function mayHaveCommitted(scans: readonly StorageScan[], membership: Membership, entry: LogId): boolean {
  const lacksEntry = (scan: StorageScan): boolean => compareLogIds(lastEverStored(scan), entry) < 0;
  const mayHaveStored = (id: NodeId): boolean => !isTrueOfVoter(scansOf(scans, membership, id), lacksEntry);
  return countMajorities(membership, mayHaveStored) > 0;
}

/** The last entry that the node has, or may have acknowledged and then lost. */
function lastEverStored({ end, hardState: { lostUpTo } }: StorageScan): LogId {
  return lostUpTo !== null && compareLogIds(lostUpTo, end) > 0 ? lostUpTo : end;
}

/** The directories of a voter: none, its own, or several copies. An earlier member with the same ID is not that voter. */
function scansOf(scans: readonly StorageScan[], membership: Membership, id: NodeId): readonly StorageScan[] {
  return scans.filter(({ identity }) => identity.nodeId === id && isVotingStore(membership, id, identity.instanceId));
}

/** Nothing is known about a voter without a directory. */
function isTrueOfVoter(copies: readonly StorageScan[], isTrue: (scan: StorageScan) => boolean): boolean {
  return copies.length > 0 && copies.every(isTrue);
}

function absentVoters(scans: readonly StorageScan[], membership: Membership): readonly NodeId[] {
  return voterIds(membership).filter((id) => scansOf(scans, membership, id).length === 0);
}

/** Returns the position of the first request after `position`. See `hasRequests`. */
async function findRequestAfter(
  { paths, end }: StorageScan,
  position: LogId,
  { signal }: OfflineOptions,
): Promise<LogId | null> {
  if (end.index <= position.index) {
    return null;
  }
  const fromIndex = position.index + 1;
  const requests: LogId[] = [];
  await LogView.use(paths.log, false, (view) =>
    walkLog({
      view,
      fromIndex,
      progress: new ProgressTracker({ signal }),
      onEntry: (entry) => {
        const { logId } = entry;
        if (hasRequests(entry) && requests.length === 0) {
          // A snapshot can end within an entry that has several requests.
          requests.push({ term: logId.term, index: Math.max(logId.index, fromIndex) });
        }
      },
      onIssue: (issue) => rethrowWithRemedy(new CorruptionError(formatIssue(issue)), paths.directory),
    }),
  );
  return requests[0] ?? null;
}

function nameNodes(ids: readonly NodeId[]): string {
  return `${ids.length === 1 ? 'node' : 'nodes'} ${ids.join(', ')}`;
}
