/**
 * The state machine that is passed to the Raft library. The database file serves as its own snapshot, so the snapshots
 * that the library stores and sends contain only a log position. If a node's file is behind that position or is
 * corrupt, the node fetches the differing pages from another member, the *donor*.
 *
 * Such a copy reflects the donor's current state, so the file can be ahead of the local log for a while. Entries that
 * the file already contains are skipped:
 *
 * ```text
 *   snapshot  <=  applied index reported to the library  <=  database file  <=  commit index of the cluster
 * ```
 */

import { rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import {
  type CommonNodeOptions,
  type ConsensusConfig,
  type Logger,
  type LogIndex,
  type Membership,
  type NodeId,
  StoppedError,
  StorageError,
} from 'zlayer-consensus';
import {
  type AppliedState,
  type Commands,
  IN_PLACE_FORMAT,
  type SnapshotFormat,
  type SnapshotMeta,
  type StateMachine,
  type StateSnapshot,
  type StoreIdentity,
} from 'zlayer-consensus/ports';
import { fileId, releaseBuffer, retryTransient } from 'zlayer-consensus/toolkit';
import { checksumsPathOf } from '../../file/page-checksums.ts';
import type { ApplyOutcome } from '../../replica/replica.ts';
import {
  checkEntry,
  NOTHING_APPLIED,
  type Outcomes,
  respondAll,
  type Step,
  takeSteps,
} from '../../replica/state-machine/entries.ts';
import { NodeMetadata } from '../../replica/state-machine/node-metadata.ts';
import { explainShortage } from '../../sql/descriptor-shortage.ts';
import { isCorruption } from '../../sql/errors.ts';
import { nowMs, pause } from '../../system/pause.ts';
import type { RemoteFile } from '../thread/remote-file.ts';
import { type CopyTarget, type DonorConnection, Fetcher } from './fetcher.ts';
import { FileMarkers } from './file-markers.ts';

export interface NodeOptions extends CommonNodeOptions {
  readonly directory: string;
  /** True if the database has a continuous backup, which starts after the node. */
  readonly hasBackup?: boolean;
}

export interface InPlaceDeps {
  readonly nodeId: NodeId;
  readonly directory: string;
  readonly config: ConsensusConfig;
  readonly logger: Logger;
  /** Returns the other members that may serve a copy. It must work while the node is starting. */
  readonly connect: (membership: Membership) => readonly DonorConnection[];
  /**
   * Replaces the file with the contents of a snapshot that does contain the database's pages, such as a tenant's
   * backup.
   */
  readonly load?: StateMachine<Uint8Array, ApplyOutcome>['restore'];
}

/** Bounds of the exponential backoff between attempts to fetch a copy. */
const RETRY_MIN_MS = 50;
const RETRY_MAX_MS = 10_000;

const REBUILD_HINT =
  'start a new cluster from a backup or from the best file, with `zlayer-sqlite verify` and `restore`';

export class InPlaceState implements StateMachine<Uint8Array, ApplyOutcome, undefined> {
  readonly isDurable = true;
  /**
   * A received snapshot triggers the copy in `verify` instead of in `restore`, so that the node keeps its log and can
   * vote while no donor is available.
   */
  readonly snapshotFormat: SnapshotFormat = {
    ids: [IN_PLACE_FORMAT],
    verify: (meta) => this.#catchUp(targetFor(meta), Number.POSITIVE_INFINITY),
  };
  readonly #file: RemoteFile;
  readonly #deps: InPlaceDeps;
  readonly #logger: Logger;
  readonly #path: string;
  readonly #markers: FileMarkers;
  readonly #stopping = new AbortController();
  #instanceId: string | null = null;
  /** The inodes of `db` and `db-wal`. Null while this node itself may replace or remove them. */
  #fileIds: readonly (string | null)[] | null = null;
  /** Serializes applying entries and installing copies. */
  #lastChange: Promise<unknown> = Promise.resolve();

  constructor(file: RemoteFile, deps: InPlaceDeps) {
    this.#file = file;
    this.#deps = deps;
    this.#logger = deps.logger;
    this.#path = join(deps.directory, 'db');
    this.#markers = new FileMarkers(this.#path);
  }

  async open(identity: StoreIdentity): Promise<AppliedState> {
    const found = this.#markers.load();
    if (found !== 'intact') {
      // Open the metadata first, which rejects a newer format before any file is changed.
      NodeMetadata.open(this.#path, identity);
      this.#markers.markSuspect(found);
      // Delete the saved page hashes, so that `open` hashes the whole file and compares the result with the saved
      // checksum.
      rmSync(checksumsPathOf(this.#path), { force: true });
    }
    await this.#file.open(identity);
    this.#instanceId = identity.instanceId;
    this.#fileIds = await this.#readFileIds();
    const condition = await this.#file.condition();
    const remainsSuspect = found === 'corrupt' && condition !== 'valid';
    if (condition === 'corrupt' || remainsSuspect) {
      await this.#replaceAtStart();
    }
    this.#markers.markInUse();
    // If the file may be ahead of the log, report nothing as applied. The library then resumes from its snapshot. It
    // would reject the file's real position if that is ahead of the log.
    return this.#markers.isAhead ? NOTHING_APPLIED : this.#file.applied;
  }

  validate(entry: unknown): void {
    checkEntry(entry);
    // Free the entry's memory now, because the library has decoded this copy of it only for validation.
    releaseBuffer(entry);
  }

  async apply(commands: Commands<Uint8Array, ApplyOutcome>): Promise<void> {
    const steps = takeSteps(commands);
    let results: Outcomes;
    try {
      results = await this.#serialized(() => this.#applyNew(steps));
    } catch (error) {
      if (!isCorruption(error)) {
        throw error;
      }
      await this.#repair(error, commands.applied);
      results = steps.map(resultOfDuplicate);
    }
    respondAll(commands, results);
  }

  async snapshot(): Promise<StateSnapshot> {
    await this.#file.persist().catch((error: unknown) => {
      throw explainShortage(error);
    });
    // The newest pages are only in the write-ahead log.
    const stateBytes = this.fileBytes() + (statSync(`${this.#path}-wal`, { throwIfNoEntry: false })?.size ?? 0);
    return { codecId: IN_PLACE_FORMAT, stateBytes, async *chunks() {}, close: async () => undefined };
  }

  /**
   * Brings the file to the state of a snapshot. For a snapshot without pages, `verify` has normally done so already,
   * unless the file has since been removed or replaced by an older file.
   */
  async restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const { load } = this.#deps;
    if (codecId === IN_PLACE_FORMAT || load === undefined) {
      return await this.#catchUp(targetFor(meta), this.#copyTimeoutMs);
    }
    this.#fileIds = null;
    await load(meta, codecId, chunks);
    this.#fileIds = await this.#readFileIds();
  }

  /**
   * Throws if the database file or its WAL has been removed or replaced. Writes to an unlinked file still succeed, but
   * are lost at the next restart. Without this check, the log entries with those writes would be compacted too.
   */
  async checkFiles(): Promise<void> {
    if (await this.#hasLostFiles()) {
      throw new StorageError(`${this.#path} or its write-ahead log was removed or replaced while the node was running`);
    }
  }

  /** The size of the database file, without the pages that are only in its write-ahead log. */
  fileBytes(): number {
    return statSync(this.#path, { throwIfNoEntry: false })?.size ?? 0;
  }

  /** Aborts a copy in progress, which would otherwise delay shutdown. */
  readonly stop = (): void => this.#stopping.abort(new StoppedError(this.#deps.nodeId));

  async close(): Promise<void> {
    this.stop();
    // If the check itself fails, do not mark the file as intact.
    const hasLostFiles = await this.#hasLostFiles().catch(() => true);
    this.#fileIds = null;
    const isSaved = await this.#file.close();
    if (this.#instanceId !== null) {
      this.#markers.markClosed({ isVerified: isSaved && !hasLostFiles });
    }
    this.#instanceId = null;
  }

  async #hasLostFiles(): Promise<boolean> {
    const known = this.#fileIds;
    if (known === null) {
      return false;
    }
    const found = await this.#readFileIds();
    // This node may itself have replaced the files during the read.
    const isStillKnown = known === this.#fileIds;
    return isStillKnown && found.some((id, at) => id === null || id !== known[at]);
  }

  /**
   * Returns the inodes of the database and its WAL. Uses `stat`, because closing the files would release SQLite's
   * locks.
   */
  #readFileIds(): Promise<readonly (string | null)[]> {
    return retryTransient(() => Promise.all([fileId(this.#path), fileId(`${this.#path}-wal`)]));
  }

  get #fileIndex(): LogIndex {
    return this.#file.applied.lastApplied.index;
  }

  get #copyTimeoutMs(): number {
    return this.#deps.config.storageTimeoutMs;
  }

  async #applyNew(steps: readonly Step[]): Promise<Outcomes> {
    const { index, term } = this.#file.applied.lastApplied;
    const known = steps.filter(({ applied }) => applied.lastApplied.index <= index);
    if (known.some(({ applied }) => applied.lastApplied.term > term)) {
      throw new StorageError(
        `the database contains entries that the log has lost, for example through \`recover-quorum\`: ${REBUILD_HINT}`,
      );
    }
    if (known.length === steps.length) {
      return known.map(resultOfDuplicate);
    }
    if (this.#markers.isAhead) {
      this.#markers.markCaughtUp();
    }
    const knownResults = known.map(resultOfDuplicate);
    const newResults = await this.#file.apply(steps.slice(known.length));
    return [...knownResults, ...newResults];
  }

  /**
   * Replaces a corrupt file with a copy during startup. It makes only one attempt, because if the files of all nodes
   * are corrupt, retrying nodes would wait for each other forever.
   * @throws StorageError if no copy is available
   */
  async #replaceAtStart(): Promise<void> {
    await this.#markCorrupt('it does not match its checksum');
    try {
      await this.#fetch({ atLeast: this.#fileIndex, membership: this.#file.applied.membership.membership });
    } catch (error) {
      this.#stopping.signal.throwIfAborted();
      const what = `${this.#path} is corrupt, and no copy is available (${error})`;
      throw new StorageError(`${what}: restart this node when another one is running, or ${REBUILD_HINT}`);
    }
  }

  async #markCorrupt(reason: string): Promise<void> {
    this.#logger.error({}, `the database of node ${this.#deps.nodeId} must be replaced with a copy: ${reason}`);
    await retryTransient(async () => this.#markers.markSuspect('corrupt'), this.#deps.config.storageTimeoutMs);
  }

  async #repair(corruption: Error, { lastApplied, membership: { membership } }: AppliedState): Promise<void> {
    await this.#markCorrupt(corruption.message);
    if (membership.nodes.size <= 1) {
      throw new StorageError(
        `${this.#path} is corrupt (${corruption.message}), and has no other copy: ${REBUILD_HINT}`,
      );
    }
    await this.#catchUp({ atLeast: lastApplied.index, membership }, this.#copyTimeoutMs);
    this.#markers.markInUse();
  }

  /**
   * Fetches copies until the file reaches `target`. Throws a StorageError once attempts have failed for `timeoutMs`.
   */
  async #catchUp(target: CopyTarget, timeoutMs: number): Promise<void> {
    const { signal } = this.#stopping;
    const isBehind = (): boolean => this.#fileIndex < target.atLeast;
    let failsSinceMs: number | null = null;
    let retryMs = RETRY_MIN_MS;
    while (isBehind()) {
      try {
        await this.#serialized(async () => {
          // An earlier change may have brought the file to the target.
          if (isBehind()) {
            await this.#fetch(target);
          }
        });
      } catch (error) {
        signal.throwIfAborted();
        const what = `node ${this.#deps.nodeId} cannot fetch a copy of the database (${error})`;
        failsSinceMs ??= nowMs();
        if (nowMs() - failsSinceMs >= timeoutMs) {
          throw new StorageError(`${what}: restart it when the others are running; if they also fail, ${REBUILD_HINT}`);
        }
        this.#logger.warn({}, `${what}; retrying`);
        await pause(retryMs, signal);
      }
      retryMs = Math.min(2 * retryMs, RETRY_MAX_MS);
    }
  }

  async #fetch(target: CopyTarget): Promise<void> {
    const { nodeId, config, logger, connect } = this.#deps;
    const requester = { nodeId, instanceId: this.#instanceId ?? '' };
    const onBegin = (): void => {
      this.#markers.markAhead();
      this.#fileIds = null;
    };
    try {
      const file = this.#file;
      const donors = connect(target.membership);
      const { signal } = this.#stopping;
      await new Fetcher({ config, donors, file, logger, requester, onBegin, signal }).fetch(target);
    } finally {
      this.#fileIds ??= await this.#readFileIds();
    }
  }

  #serialized<T>(change: () => Promise<T>): Promise<T> {
    const result = this.#lastChange.then(change);
    this.#lastChange = result.catch(() => undefined);
    return result;
  }
}

function targetFor({ lastLogId, membership: { membership } }: SnapshotMeta): CopyTarget {
  return { atLeast: lastLogId.index, membership };
}

function resultOfDuplicate({ entry }: Step): ApplyOutcome | undefined {
  return entry === null ? undefined : 'duplicate';
}
