/** The interface of the application's replicated state machine. */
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
  /** Identifies the algorithm and its version. Only checksums with the same method are compared. */
  readonly method: string;
  readonly value: string;
}

/** The inclusive range of request versions that a release of the application can apply. */
export interface RequestVersions {
  readonly min: number;
  readonly max: number;
}

/** The default versions. */
export const FIRST_VERSION: RequestVersions = Object.freeze({ min: 1, max: 1 });

/** The `codecId` of an empty snapshot, which records that the state's own files are durable up to its position. */
export const IN_PLACE_FORMAT = 'in-place/1';

/** A point-in-time view of the state, which is not affected by entries that are applied later. */
export interface StateSnapshot {
  readonly applied: AppliedState;
  readonly codecId: string;
  /** Set if `apply` must unexpectedly wait until the chunks are read. The node logs this reason. */
  readonly pauseReason?: string | undefined;
  /** Returns the snapshot's bytes. May be iterated only once, and should yield to the event loop between chunks. */
  chunks(): AsyncIterable<Uint8Array>;
  /**
   * A checksum of the state's content, available once all chunks were read. It must be equal for equal states, however
   * entries were batched or restored, and differ otherwise. Without it, or with `null`, the state is not compared.
   */
  checksum?(): ContentChecksum | null;
  /** Releases the view. Must always be called, even after a failure. */
  close(): Promise<void>;
}

/** The result of applying one entry; `undefined` for blank and membership entries. */
export type ApplyResult<Response> = Response | FailedRequest | undefined;

/**
 * Captures a response before the next entry is applied, and returns the value to put in the results. Use it when a
 * response is part of a state that later entries change.
 */
export type KeepResponse = (logId: LogId, response: unknown) => unknown;

/**
 * A small record that the library stores in the state. The name has at most 50 characters; `null` deletes the record.
 */
export type StateRecord = readonly [name: string, bytes: Uint8Array | null];

/** Returns, once each, the records that were changed by the entries passed to `keep`. */
export type TakeRecords = () => Iterable<StateRecord>;

/** True if the entry may be applied next. Only a blank entry may skip indexes, which happens after a recovery. */
export function followsApplied({ logId, kind }: Entry, lastApplied: LogId): boolean {
  return kind === 'blank' ? logId.index > lastApplied.index : logId.index === lastApplied.index + 1;
}

/**
 * Applies committed entries in order, each exactly once (openraft's `RaftStateMachine`). The last applied LogId and the
 * last membership are part of the state: they change atomically with it, and snapshots include them.
 */
export interface StateMachine<Request, Response, View = unknown> {
  /**
   * True if the state survives a restart by itself. Entries are then applied only once they are durable in the local
   * log, so that the state is never ahead of the log. False if the state is rebuilt from the snapshot and the log.
   */
  readonly isDurable: boolean;
  /**
   * Set this if payloads are only read by the codec that is passed to `open`. They are then passed as stored in the
   * log, with a header, which saves a copy. By default, a payload is exactly what the application's codec
   * produced.
   */
  readonly readsByCodec?: boolean;
  /**
   * Opens the state and resolves with its position. Called once, before any other method. `identity` is the identity of
   * the node's log store; a durable state records it now and after each restore.
   * @throws IdentityError if the state belongs to another log
   */
  open(codec: Codec<Request, Response>, identity: StoreIdentity, options?: StoreOptions): Promise<AppliedState>;
  /** Returns the current position. */
  applied(): AppliedState;
  /**
   * The request versions that this release can apply; default 1. The cluster moves to a newer one once all members
   * support it. A durable state needs `records` to use this.
   */
  readonly versions?: RequestVersions;
  /** Sets the version for the following entries. Called after `open` and `restore`, and between calls of `apply`. */
  useVersion?(version: number): void;
  /**
   * Validates a request before it is appended; if it is rejected, the caller gets an `InvalidRequestError`. It runs on
   * the leader and has no access to the state. `apply` cannot rely on it, because an older release may have accepted a
   * request that this release rejects. Without this method, every request that can be decoded is appended.
   *
   * The request is accepted only if this returns nothing, `true`, a result with `success`, `ok` or `valid` set to `true`,
   * or the request itself, of which a copy may omit properties. Throwing or any other result rejects it, including a
   * promise and a copy with `success`, `ok` or `valid` set to `false`. If a parser adds defaults or converts values, do
   * not return its result: `(request) => { schema.parse(request); }`. `apply` always gets the original request.
   */
  validate?(request: Request): unknown;
  /**
   * Implement this if the state has counters that external systems remember, such as revisions or fencing tokens. After
   * `restoreBackup` or `recoverQuorum`, the returned request is applied before any new request. It should raise those
   * counters to `bumpIndex`, and must not fail. `bumpIndex` is the time of the recovery in microseconds since 1970, so
   * it exceeds every counter that grows by less than a million per second. Counters that are log indexes are raised
   * automatically.
   */
  recoveryRequest?(bumpIndex: LogIndex): unknown;
  /**
   * Applies the entries and returns one result for each. The entries directly follow the last applied entry, except
   * that a blank entry skips indexes after a recovery. The results and the new state must depend only on the previous
   * state and the entries. Using `keep` is optional.
   *
   * A state machine with `records` must pass every entry's result to `keep`, in order and including `undefined`. Before
   * it stores its changes, it must call `takeRecords` and store those records in the same transaction.
   *
   * If the application throws for a request, return a `FailedRequest`; the entry counts as applied. Snapshots and the
   * checksum must record which entries failed. Throw only for errors that may not occur on other nodes: throwing stops
   * the node.
   */
  apply(
    entries: readonly Entry[],
    keep?: KeepResponse,
    takeRecords?: TakeRecords,
  ): readonly ApplyResult<Response>[] | Promise<readonly ApplyResult<Response>[]>;
  /**
   * Returns all stored records, in any order. They are part of the state and its snapshots. A durable state needs this
   * method to support client sessions; for other states, the library stores the records.
   */
  records?(): Iterable<StateRecord>;
  /**
   * Runs a synchronous `query` on the current state and returns its result. Without this method, the callback of
   * `ConsensusNode.read` gets no argument.
   */
  read?<T>(query: (view: View) => T): T;
  /** Captures the current state. The node applies nothing until this resolves. */
  snapshot(): Promise<StateSnapshot>;
  /**
   * Lets a durable state compact the log without periodic snapshots. The log is purged once this resolves, so every
   * entry that was applied before the call must be durable by then. Resolves with the approximate size of a snapshot in
   * bytes. Calls may overlap.
   */
  syncInPlace?(): Promise<number>;
  /** Rejects if a durable state's files were removed or replaced, which stops the node. See `LogStore.checkFiles`. */
  checkFiles?(): Promise<void>;
  /**
   * The formats (`codecId`) that `restore` can read. A snapshot in another format is rejected before it is transferred.
   */
  readonly snapshotFormats?: readonly string[];
  /** Atomically replaces the state with the contents of a snapshot. */
  restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void>;
  /**
   * Reads a snapshot as `restore` does, but does not change the state. Called before the log is purged for a local
   * snapshot, and before a leader's snapshot replaces this node's data. Without this method, snapshots are assumed to
   * be readable.
   * @throws SnapshotError if the snapshot cannot be restored
   */
  verify?(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void>;
  /**
   * Returns the `checksum` of a stored snapshot. A restarted leader uses it to confirm that its own state is correct.
   */
  checksumOf?(codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<ContentChecksum | null>;
  /** Releases all resources. Later calls to other methods fail. Idempotent. */
  close(): Promise<void>;
}

/** The checksum of a node's state after the entry `at`. */
export interface StateChecksum extends ContentChecksum {
  readonly at: LogId;
}
