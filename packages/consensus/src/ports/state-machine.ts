/** The application's replicated state. */
import type { Entry } from '../core/entry.ts';
import type { LogId, LogIndex } from '../core/ids.ts';
import type { StoredMembership } from '../core/membership/membership.ts';
import type { SnapshotMeta } from '../core/message.ts';
import type { FailedRequest } from './apply-function.ts';
import type { Codec } from './codec.ts';
import type { StoreIdentity, StoreOptions } from './log-store.ts';

/** The position that a state machine has reached. */
export interface AppliedState {
  readonly lastApplied: LogId;
  /** `timeMs` of the last applied entry. */
  readonly lastTimeMs: number;
  readonly membership: StoredMembership;
}

/** A checksum of a state's content. */
export interface ContentChecksum {
  /** Names the algorithm and its version; only checksums of one method are compared. */
  readonly method: string;
  readonly value: string;
}

/** Which versions of its requests a release can apply, from the oldest to the newest. */
export interface RequestVersions {
  readonly min: number;
  readonly max: number;
}

/** The default versions. */
export const FIRST_VERSION: RequestVersions = Object.freeze({ min: 1, max: 1 });

/** The `codecId` of a snapshot without bytes: it says that the state's own files are durable up to its position. */
export const IN_PLACE_FORMAT = 'in-place/1';

/** A consistent view of the state: later applies do not change it. */
export interface StateSnapshot {
  readonly applied: AppliedState;
  readonly codecId: string;
  /** The bytes; may be iterated once. Yields to the event loop in between. */
  chunks(): AsyncIterable<Uint8Array>;
  /**
   * A checksum of the state's content, available once all chunks were read. It must be equal for equal states, however
   * entries were batched or restored, and differ otherwise. Without it, or with `null`, the state is not compared.
   */
  checksum?(): ContentChecksum | null;
  /** Lets go of the view. Must be called, also after a failure. */
  close(): Promise<void>;
}

/** What became of an entry: `undefined` for blank and membership entries. */
export type ApplyResult<Response> = Response | FailedRequest | undefined;

/**
 * Captures a response before the next entry is applied, and returns the value to put in the results. Use it when a
 * response is part of a state that later entries change.
 */
export type KeepResponse = (logId: LogId, response: unknown) => unknown;

/** A small record that the library keeps in a state. Names have at most 50 characters; `null` deletes it. */
export type StateRecord = readonly [name: string, bytes: Uint8Array | null];

/** Returns each record that changed with the entries passed to `keep`, once. */
export type TakeRecords = () => Iterable<StateRecord>;

/** Whether `entry` may be applied next. Only a blank entry may skip indexes, which it does after a recovery. */
export function followsApplied({ logId, kind }: Entry, lastApplied: LogId): boolean {
  return kind === 'blank' ? logId.index > lastApplied.index : logId.index === lastApplied.index + 1;
}

/**
 * Applies committed entries in order, each exactly once. The last applied LogId and the last membership are part of the
 * state: they change together with it, and a snapshot holds them.
 */
export interface StateMachine<Request, Response, View = unknown> {
  /**
   * Does the state survive a restart by itself? Then nothing is applied before this node's log holds it durably, so
   * that the state is never ahead of the log. `false` for a state that is rebuilt from snapshot and log.
   */
  readonly isDurable: boolean;
  /**
   * Set it if only the codec passed to `open` reads payloads. They then arrive as they are in the log, which saves a
   * copy in client sessions. By default they are what the application's codec produced.
   */
  readonly readsByCodec?: boolean;
  /**
   * Called once, before anything else. `identity` is that of the node's log: a durable state records it, and again
   * after each restore.
   * @throws IdentityError when the state belongs to another log
   */
  open(codec: Codec<Request, Response>, identity: StoreIdentity, options?: StoreOptions): Promise<AppliedState>;
  /** The current position. */
  applied(): AppliedState;
  /**
   * The request versions that this release can apply; default 1. The cluster moves to a newer one once all members
   * support it. A durable state needs `records` to use this.
   */
  readonly versions?: RequestVersions;
  /** Sets the version for the following entries. Called after `open` and `restore`, and between calls of `apply`. */
  useVersion?(version: number): void;
  /**
   * Rejects a request that must not enter the log; the caller gets an `InvalidRequestError`. It runs on the leader
   * and sees no state. `apply` can't rely on it, since an older release may have accepted what this one refuses.
   * Without it, every decodable request is appended.
   *
   * The request is accepted only if this returns nothing, `true`, a result with `success`, `ok` or `valid` set to `true`,
   * or the request itself, of which a copy may omit properties. Throwing or any other result rejects it, including a
   * promise and a copy with `success`, `ok` or `valid` set to `false`. If a parser adds defaults or converts values, do
   * not return its result: `(request) => { schema.parse(request); }`. `apply` always gets the original request.
   */
  validate?(request: Request): unknown;
  /**
   * For a state with counters of its own that outside systems remember, such as revisions or fencing tokens. After
   * `restoreBackup` or `recoverQuorum`, the returned request is encoded and applied before any new one; it should raise
   * those counters to `bumpIndex`, and must not fail. `bumpIndex` is the time of the recovery in microseconds since 1970, so it
   * exceeds every counter that grows by less than a million per second. Counters that are log indexes need no help.
   */
  recoveryRequest?(bumpIndex: LogIndex): unknown;
  /**
   * Applies the entries, which follow the last applied one; after a recovery, a blank entry skips indexes. One result per
   * entry. Must depend on nothing but state and entries. `keep` need not be used.
   *
   * A state machine with `records` gives `keep` the result of every entry, `undefined` too, in order. Before storing
   * changes, it calls `takeRecords`, and stores those records in the same transaction.
   *
   * If the application throws for a request, return a `FailedRequest`; the entry counts as applied. Snapshots and the
   * checksum must cover which entries failed. Throw only for errors that other nodes may not hit: it stops the node.
   */
  apply(
    entries: readonly Entry[],
    keep?: KeepResponse,
    takeRecords?: TakeRecords,
  ): readonly ApplyResult<Response>[] | Promise<readonly ApplyResult<Response>[]>;
  /**
   * All stored records, in any order. They are part of the state and its snapshots. A durable state needs this to
   * support client sessions; for other states the library keeps the records.
   */
  records?(): Iterable<StateRecord>;
  /**
   * Runs a synchronous `query` on the current state and returns its result. Without this method, the callback of
   * `ConsensusNode.read` gets no argument.
   */
  read?<T>(query: (view: View) => T): T;
  /** Captures the current state, or a later one. Where nodes compare states, applying waits for it. */
  snapshot(): Promise<StateSnapshot>;
  /**
   * Lets a durable state do without regular snapshots: the log is purged once this resolves, so all that was applied at
   * the call must be on the disk by then. Resolves with about the size of a snapshot, bytes. Calls may overlap.
   */
  syncInPlace?(): Promise<number>;
  /** Rejects if a durable state's files were removed or replaced, which stops the node. See `LogStore.checkFiles`. */
  checkFiles?(): Promise<void>;
  /** The formats (`codecId`) that `restore` reads. Others are refused before the transfer instead of after it. */
  readonly snapshotFormats?: readonly string[];
  /** Replaces the state by that of a snapshot, all or nothing. */
  restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void>;
  /**
   * Reads a snapshot as `restore` does, but keeps the state. Called before the log is purged for a local snapshot, and
   * before a leader's replaces the node's data. Without it, snapshots are assumed to be readable.
   * @throws SnapshotError when it could not be restored
   */
  verify?(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void>;
  /** The `checksum` that the snapshot with these bytes had. By it a restarted leader learns that its state is right. */
  checksumOf?(codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<ContentChecksum | null>;
  /** Ends everything: calls after it fail. Safe to call twice. */
  close(): Promise<void>;
}

/** The checksum of a node's state after the entry `at`. */
export interface StateChecksum extends ContentChecksum {
  readonly at: LogId;
}
