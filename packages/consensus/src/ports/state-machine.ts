/** The application's replicated state. */
import type { Entry } from '../core/entry.ts';
import type { LogId } from '../core/ids.ts';
import type { StoredMembership } from '../core/membership/membership.ts';
import type { SnapshotMeta } from '../core/message.ts';
import type { Codec } from './codec.ts';
import type { FailedRequest } from './failed-request.ts';
import type { StoreIdentity } from './log-store.ts';

/** How far a state machine is. */
export interface AppliedState {
  readonly lastApplied: LogId;
  /** `timeMs` of the last applied entry. */
  readonly lastTimeMs: number;
  readonly membership: StoredMembership;
}

/** Of the content of a state. */
export interface ContentChecksum {
  /** How it is made, with a version: only checksums of one method are compared. */
  readonly method: string;
  readonly value: string;
}

/** Which versions of its requests a release can apply, from the oldest to the newest. */
export interface RequestVersions {
  readonly min: number;
  readonly max: number;
}

/** What holds where nothing is said. */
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
   * A checksum of the content of the state, once all chunks were read: the same on all nodes whose states are equal,
   * whether they applied every entry or began with a snapshot, and however entries were grouped; another one as soon as
   * anything differs. Without one, or with `null`, the state is not compared.
   */
  checksum?(): ContentChecksum | null;
  /** Lets go of the view. Must be called, also after a failure. */
  close(): Promise<void>;
}

/** What became of an entry: `undefined` for blank and membership entries. */
export type ApplyResult<Response> = Response | FailedRequest | undefined;

/**
 * Takes the response to an entry before the next one is applied, and returns what stands for it among the results. For
 * state machines that return parts of a state which later entries change.
 */
export type KeepResponse = (logId: LogId, response: unknown) => unknown;

/** Something small that the library keeps in a state, by its name of at most 50 characters; `null` when it is gone. */
export type StateRecord = readonly [name: string, bytes: Uint8Array | null];

/** The records that changed with the entries of which `keep` was given the responses, told once. */
export type TakeRecords = () => Iterable<StateRecord>;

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
   * `true` if payloads are read by nothing but the codec that `open` was given. Then they come as they are in the log, which
   * saves a copy of entries in client sessions. Default: they are what the codec of the application made.
   */
  readonly readsByCodec?: boolean;
  /**
   * Called once, before anything else. `identity` is that of the node's log: a state that survives a restart by itself
   * notes it, and again whenever it is replaced by that of a snapshot.
   * @throws IdentityError when the state was kept beside another log
   */
  open(codec: Codec<Request, Response>, identity: StoreIdentity): Promise<AppliedState>;
  /** How far the state is, at this moment. */
  applied(): AppliedState;
  /**
   * The versions that this release applies; without it, only the first. The cluster goes on to a newer one by itself, as
   * soon as all members have it. Not for a state that survives restarts without `records`.
   */
  readonly versions?: RequestVersions;
  /** From the next entry on this version holds. Called after `open` and `restore`, and between two calls of `apply`. */
  useVersion?(version: number): void;
  /**
   * Throws for a request that must not get into the log. Called on the leader, before it appends; what it throws, the
   * caller gets as `InvalidRequestError`. It sees no state, and is no part of `apply`: an older release may let through
   * what this one refuses. Without it every request that can be decoded is appended.
   */
  validate?(request: Request): void;
  /**
   * Applies the entries, which follow the last applied one. One result per entry. Must depend on nothing but state and
   * entries. `keep` need not be used.
   *
   * A state machine with `records` gives `keep` the result of every entry, `undefined` too, in order. Whenever it stores
   * what some entries changed, it calls `takeRecords` first, and stores those in the same transaction.
   *
   * A request that the application's code throws for has a `FailedRequest` as its result, and is applied by that. Which
   * ones failed is a part of the state: snapshots hold it, and the checksum differs where others failed. An exception
   * stops the node: it is for what other nodes may not have met.
   */
  apply(
    entries: readonly Entry[],
    keep?: KeepResponse,
    takeRecords?: TakeRecords,
  ): readonly ApplyResult<Response>[] | Promise<readonly ApplyResult<Response>[]>;
  /**
   * All records that are stored, in any order. They are a part of the state, and of its snapshots. Only for a state that
   * survives a restart by itself: without it, there are no client sessions. For other states the library keeps them.
   */
  records?(): Iterable<StateRecord>;
  /**
   * Hands the state as it is now to a synchronous `query`, and returns what that does. Without it, what is passed to
   * `ConsensusNode.read` gets nothing, and must know its way to the state.
   */
  read?<T>(query: (view: View) => T): T;
  /** Of the state as it is, or later. After entries where nodes compare states nothing is applied until it resolves. */
  snapshot(): Promise<StateSnapshot>;
  /**
   * The formats (`codecId`) that `restore` reads. A snapshot in another one is refused before its first byte is sent;
   * without this, when all of it is there.
   */
  readonly snapshotFormats?: readonly string[];
  /** Replaces the state by that of a snapshot, all or nothing. */
  restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void>;
  /**
   * Reads a snapshot as `restore` does, but keeps the state. Called before the log is cut for one of its own, and
   * before one of a leader takes the place of what the node has; a machine without it is trusted to read what it is
   * given.
   * @throws SnapshotError when it could not be restored
   */
  verify?(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void>;
  /** Ends everything: calls after it fail. Safe to call twice. */
  close(): Promise<void>;
}
