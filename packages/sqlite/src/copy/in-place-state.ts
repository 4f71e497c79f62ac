/**
 * The state machine that the library sees. The database file is its own snapshot: what the library stores and sends as one
 * is only a position. A node whose file is behind that position, or damaged, fetches the pages that differ from a member.
 *
 * Such a copy is of the donor's present, so the file is ahead for a while, and entries are skipped until the log is there:
 *
 * ```text
 *   snapshot  <=  applied, as the library knows it  <=  the file  <=  what the cluster has committed
 * ```
 */
import { join } from 'node:path';
import {
  type AppliedState,
  type Codec,
  type CommonNodeOptions,
  consoleLogger,
  type Entry,
  IN_PLACE_FORMAT,
  type Logger,
  type LogIndex,
  resolveConfig,
  type SnapshotMeta,
  type StateMachine,
  type StateSnapshot,
  StoppedError,
  StorageError,
  type StoreIdentity,
} from 'zlayer-consensus';
import { fileId, releaseBuffer, retryTransient } from 'zlayer-consensus/internal';
import { isCorruption } from '../errors.ts';
import type { ApplyOutcome } from '../replica/replica.ts';
import { appliedAfter, checkBatch, NOTHING_APPLIED } from '../state-machine/entries.ts';
import { nowMs, pause } from '../system/pause.ts';
import { ApplyThrottle } from '../thread/apply-throttle.ts';
import type { RemoteFile } from '../thread/remote-file.ts';
import { type CopyTarget, Fetcher } from './fetcher.ts';
import { FileMarkers } from './file-markers.ts';

export interface NodeOptions extends CommonNodeOptions {
  readonly directory: string;
}

type Results = readonly (ApplyOutcome | undefined)[];

/** Between two attempts to get a copy: it doubles up to the maximum. */
const RETRY_MIN_MS = 50;
const RETRY_MAX_MS = 10_000;

const REBUILD_HINT = 'begin a new cluster from the best file, with `zlayer-sqlite check`, `backup` and `restore`';

export class InPlaceState implements StateMachine<Uint8Array, ApplyOutcome, undefined> {
  readonly isDurable = true;
  readonly snapshotFormats: readonly string[] = [IN_PLACE_FORMAT];
  /** To be told of the callers of this node. */
  readonly throttle: ApplyThrottle = new ApplyThrottle();
  readonly #file: RemoteFile;
  readonly #options: NodeOptions;
  readonly #logger: Logger;
  readonly #path: string;
  readonly #markers: FileMarkers;
  readonly #stopping = new AbortController();
  #instanceId: string | null = null;
  #applied: AppliedState = NOTHING_APPLIED;
  /** The inodes of `db` and `db-wal`. Null while this node itself may replace or remove them. */
  #fileIds: readonly (string | null)[] | null = null;
  /** Entries and copies change the file one after the other. */
  #lastChange: Promise<unknown> = Promise.resolve();

  constructor(file: RemoteFile, options: NodeOptions) {
    this.#file = file;
    this.#options = options;
    this.#logger = options.logger ?? consoleLogger;
    this.#path = join(options.directory, 'db');
    this.#markers = new FileMarkers(this.#path);
  }

  async open(codec: Codec<Uint8Array, ApplyOutcome>, identity: StoreIdentity): Promise<AppliedState> {
    const found = this.#markers.load();
    if (found === 'unverified') {
      this.#markers.markSuspect(found);
    }
    await this.#file.open(codec, identity);
    this.#instanceId = identity.instanceId;
    this.#fileIds = await this.#readFileIds();
    if (found === 'intact' || (await this.#compare(found === 'corrupt'))) {
      this.#markers.markInUse();
    }
    // The library then goes on from its snapshot, instead of refusing a state that is ahead of the log.
    this.#applied = this.#markers.isAhead ? NOTHING_APPLIED : this.#file.applied;
    return this.#applied;
  }

  applied(): AppliedState {
    return this.#applied;
  }

  validate(entry: unknown): void {
    checkBatch(entry);
    // The library has decoded it for this alone.
    releaseBuffer(entry);
  }

  async apply(entries: readonly Entry[]): Promise<Results> {
    const applied = entries.reduce(appliedAfter, this.#applied);
    const startMs = nowMs();
    let results: Results;
    try {
      results = await this.#serialized(() => this.#applyNew(entries));
    } catch (error) {
      if (!isCorruption(error)) {
        throw error;
      }
      await this.#repair(error, applied);
      results = entries.map(resultOfDuplicate);
    }
    if (results.at(-1) === 'applied') {
      await this.throttle.delay(nowMs() - startMs);
    }
    this.#applied = applied;
    return results;
  }

  async snapshot(): Promise<StateSnapshot> {
    const applied = this.#applied;
    await this.#file.persist();
    return { applied, codecId: IN_PLACE_FORMAT, async *chunks() {}, close: async () => undefined };
  }

  /** The copy is fetched here, not in `restore`: until then the node has its log and its vote, whatever becomes of donors. */
  verify(meta: SnapshotMeta): Promise<void> {
    return this.#catchUp(targetFor(meta), Number.POSITIVE_INFINITY);
  }

  /** The file is behind only if it was removed, or replaced by an older one. */
  async restore(meta: SnapshotMeta): Promise<void> {
    await this.#catchUp(targetFor(meta), this.#copyTimeoutMs);
    this.#applied = { lastApplied: meta.lastLogId, lastTimeMs: meta.lastTimeMs, membership: meta.membership };
  }

  /** Writes to a removed file succeed, and the log would be purged although no restart finds them. */
  async checkFiles(): Promise<void> {
    if (await this.#hasLostFiles()) {
      throw new StorageError(`${this.#path} or its write-ahead log was removed or replaced while the node ran`);
    }
  }

  /** Gives up a copy, for which the end of the node would wait. */
  readonly stop = (): void => this.#stopping.abort(new StoppedError(this.#options.id));

  async close(): Promise<void> {
    this.stop();
    // In doubt the file is not sealed as intact.
    const hasLostFiles = await this.#hasLostFiles().catch(() => true);
    this.#fileIds = null;
    await this.#file.close();
    if (this.#instanceId !== null) {
      this.#markers.markClosed({ isVerified: !hasLostFiles });
    }
    this.#instanceId = null;
  }

  async #hasLostFiles(): Promise<boolean> {
    const known = this.#fileIds;
    const found = known === null ? [] : await this.#readFileIds();
    return known === this.#fileIds && found.some((id, at) => id === null || id !== known?.[at]);
  }

  /** By `stat`, because opening and closing the files would drop SQLite's locks. */
  #readFileIds(): Promise<readonly (string | null)[]> {
    return retryTransient(() => Promise.all([fileId(this.#path), fileId(`${this.#path}-wal`)]));
  }

  get #fileIndex(): LogIndex {
    return this.#file.applied.lastApplied.index;
  }

  get #copyTimeoutMs(): number {
    return resolveConfig(this.#options.config).storageTimeoutMs;
  }

  async #applyNew(entries: readonly Entry[]): Promise<Results> {
    const { index, term } = this.#file.applied.lastApplied;
    const known = entries.filter(({ logId }) => logId.index <= index);
    if (known.some(({ logId }) => logId.term > term)) {
      throw new StorageError(
        `the database has entries that this log has lost, as after \`recover-quorum\`: ${REBUILD_HINT}`,
      );
    }
    if (known.length === entries.length) {
      return known.map(resultOfDuplicate);
    }
    if (this.#markers.isAhead) {
      this.#markers.markCaughtUp();
    }
    return [...known.map(resultOfDuplicate), ...(await this.#file.apply(entries.slice(known.length)))];
  }

  /**
   * Replaces a suspect file by a copy, and resolves with whether the suspicion is settled. There is only one attempt: an
   * operator may have looked at the files of all nodes, which must not wait for one another then.
   * @throws StorageError if there is no copy for a corrupt file
   */
  async #compare(isCorrupt: boolean): Promise<boolean> {
    const { membership } = this.#file.applied.membership;
    try {
      await this.#fetch({ atLeast: this.#fileIndex, membership, needsMajority: false });
      return true;
    } catch (error) {
      this.#stopping.signal.throwIfAborted();
      if (isCorrupt) {
        const what = `${this.#path} differs from the database of the other nodes, and there is no copy (${error})`;
        throw new StorageError(`${what}: start this node again when another one runs, or ${REBUILD_HINT}`);
      }
      const what = 'another program had the database open while the node was down; it is used as it is';
      this.#logger.warn({}, `${what}, because it can't be compared with another one: ${error}`);
      // The next start tries again, unless no other node exists.
      return membership.nodes.size <= 1;
    }
  }

  async #repair(corruption: Error, { lastApplied, membership: { membership } }: AppliedState): Promise<void> {
    this.#logger.error({}, `node ${this.#options.id} replaces its database by a copy: ${corruption.message}`);
    // If the origin of the group is the damaged one, all others are here, too: they must not copy its file.
    const needsMajority = (await this.#file.condition()) === 'disputed';
    if (!needsMajority) {
      this.#markers.markSuspect('corrupt');
    }
    await this.#catchUp({ atLeast: lastApplied.index, membership, needsMajority }, this.#copyTimeoutMs);
    this.#markers.markInUse();
  }

  /** @throws StorageError when attempts have failed for `patienceMs` */
  async #catchUp(target: CopyTarget, timeoutMs: number): Promise<void> {
    const { signal } = this.#stopping;
    const isBehind = (): boolean => this.#fileIndex < target.atLeast;
    let failsSinceMs: number | null = null;
    for (let retryMs = RETRY_MIN_MS; isBehind(); retryMs = Math.min(2 * retryMs, RETRY_MAX_MS)) {
      try {
        await this.#serialized(async () => isBehind() && (await this.#fetch(target)));
      } catch (error) {
        signal.throwIfAborted();
        const what = `node ${this.#options.id} needs a copy of the database, and gets none (${error})`;
        failsSinceMs ??= nowMs();
        if (nowMs() - failsSinceMs >= timeoutMs) {
          throw new StorageError(`${what}: start it again when the others run; if they say the same, ${REBUILD_HINT}`);
        }
        this.#logger.warn({}, `${what}; it tries again`);
        await pause(retryMs, signal);
      }
    }
  }

  async #fetch(target: CopyTarget): Promise<void> {
    const [options, file, logger] = [this.#options, this.#file, this.#logger];
    const requester = { nodeId: options.id, instanceId: this.#instanceId ?? '' };
    const onBegin = (): void => {
      this.#markers.markAhead();
      this.#fileIds = null;
    };
    try {
      await new Fetcher({ options, file, logger, requester, onBegin, signal: this.#stopping.signal }).fetch(target);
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
  return { atLeast: lastLogId.index, membership, needsMajority: false };
}

function resultOfDuplicate({ kind }: Entry): ApplyOutcome | undefined {
  return kind === 'normal' ? 'duplicate' : undefined;
}
