/** A state machine whose state is a value in memory; snapshots and the log make it durable. */
import { NO_FAILED_ENTRIES, withFailedEntry } from '../../apply/failed-entries.ts';
import { ConsensusError, describeValue, SerializationError, SnapshotError, StorageError } from '../../base/errors.ts';
import { checkOptionNames, type OptionNames } from '../../base/option-names.ts';
import { Slices } from '../../base/slices.ts';
import type { Entry } from '../../core/entry.ts';
import { type LogId, NO_LOG_ID } from '../../core/ids.ts';
import { NO_MEMBERSHIP, type StoredMembership } from '../../core/membership/membership.ts';
import type { SnapshotMeta } from '../../core/message.ts';
import {
  type ApplyContext,
  assertSynchronous,
  entryFailure,
  FailedRequest,
  type Synchronous,
} from '../../ports/apply-function.ts';
import type { Clock, Timers } from '../../ports/clock.ts';
import type { Codec } from '../../ports/codec.ts';
import {
  type AppliedState,
  type ApplyResult,
  type ContentChecksum,
  FIRST_VERSION,
  followsApplied,
  type KeepResponse,
  type RequestVersions,
  type StateMachine,
  type StateSnapshot,
} from '../../ports/state-machine.ts';
import { systemClock, systemTimers } from '../../system/system-ports.ts';
import { runGuarded } from './query-guard.ts';
import { crcOfFrames, decodeSnapshot, kindOfState, MEM_STATE_CODEC_ID } from './state-format.ts';
import {
  contentChecksum,
  customStateViews,
  MemStateSnapshot,
  plainStateViews,
  restoreState,
  type StateBuilder,
  type StateViews,
  verifyState,
} from './state-snapshot.ts';

/** What the state is, and what a request does to it. Only `initialState` and `apply` are needed. */
export interface MemStateMachineOptions<State, Request, Response> {
  /** Makes the state before the first entry: a new object with every call. */
  readonly initialState: () => State;
  /**
   * Applies a request to the state, in place. Synchronous and deterministic: it may use nothing but its arguments, or
   * the nodes drift apart; docs/guide/determinism.md lists what differs between versions of Node.js. It may return a part of the
   * state: callers get a copy. When it throws, the caller gets an `ApplyFailedError`, and what it changed before that
   * stays: throw first, change later.
   */
  apply(state: State, request: Request, context: ApplyContext): Synchronous<Response>;
  /**
   * Rejects a request that is invalid whatever the state, by throwing or by returning a failure such as `false`: see
   * `StateMachine.validate`. It runs on the leader before the request is appended, and the caller gets an
   * `InvalidRequestError`. Synchronous. `apply` must still cope with such requests: an older release may have accepted them.
   */
  readonly validate?: (request: Request) => unknown;
  /**
   * The versions of the requests that this `apply` knows, `{ min, max }`. Which one holds is in its `context`: the cluster
   * goes on to a newer one as soon as all members have it. Default: only 1.
   */
  readonly versions?: RequestVersions | undefined;
  /**
   * Stop the node when `apply` throws, instead of failing the request? As all others do the same, that ends the
   * cluster: for applications that prefer that to a state which is half changed. Default `false`; the same on all
   * nodes.
   */
  readonly fatalApplyErrors?: boolean;
  /**
   * Whether a query that changes the state fails, with a `TypeError` that names the path. The check slows down each access
   * of a query to the state; docs/guide/determinism.md says what it covers. Default: `true` unless `NODE_ENV` is `production`.
   */
  readonly guardsQueries?: boolean | undefined;
  /**
   * How many levels of `Map`s, `Set`s, plain objects and arrays `apply` changes in place, counted from the state; at
   * least 1. Whatever lies deeper, and dates and binary data anywhere, it replaces and never changes, not even after
   * moving it up: it moves a copy. Then requests are applied while a snapshot is built.
   *
   * - 1: the state itself. `state.set(id, { ...account, balance })` keeps the promise, `account.balance = 0` breaks it.
   * - 2: also what it holds, as in `state.accounts.set(id, { ...account, balance })`.
   *
   * If `apply` breaks the promise, the nodes drift apart; `stateMachineSuite` finds that, args requests that do it.
   * Default: any number of levels. Not together with `snapshot`.
   */
  readonly mutableLevels?: number;
  /**
   * Yields the parts of a snapshot, from which `restore` makes an equal state. Needed for states other than a `Map`,
   * `Set`, plain object, array or primitive. Applies wait until the last part is encoded, unless `isSnapshotDetached`.
   */
  readonly snapshot?: (state: State) => Iterable<unknown> | AsyncIterable<unknown>;
  /**
   * Has `snapshot` taken all that it needs of the state when it returns, because it made a copy or the state is a
   * persistent data structure? Then applies do not wait. It can't be a generator function, which runs only as its parts
   * are read; it may return what one returns. Default `false`.
   */
  readonly isSnapshotDetached?: boolean;
  /** Makes a state from the parts; must read all of them. Goes with `snapshot`. */
  readonly restore?: (parts: AsyncIterable<unknown>) => State | Promise<State>;
  /**
   * Between two frames of a snapshot the event loop has its turn. Default: the real ones. Simulators bring their own.
   */
  readonly clock?: Clock;
  readonly timers?: Timers;
}

/**
 * Applies requests to a value. `open` starts from `initialState`, as a new process would.
 *
 * A snapshot holds the state as it is: plain data (see `msgpackCodec`) of any depth, what is frozen in it, and an
 * object that can be reached in many ways as one. What would come back changed makes it fail, with its place:
 * functions, instances of classes, getters, hidden fields, and binary data that shares its memory with other data. The
 * parts that `snapshot` yields are written one by one, each before the next is asked for: an object in two of them
 * comes back as two.
 *
 * Building and restoring a snapshot give the event loop its turn every few milliseconds, however large the state is.
 * How long do applies wait while one is built?
 *
 * - With `mutableLevels`, or if the state consists of primitive values in at most 1000 `Map`s, `Set`s, plain objects and
 *   arrays: while references to the values are copied. That takes 10 to 20 ms for 2 ** 20 entries, or some 50 ms for
 *   each 10^6 of a container with more, and 16 bytes of memory for each. The values are encoded later.
 * - With `isSnapshotDetached`: while `snapshot` runs.
 * - Otherwise, until the state is encoded, which takes 1 to 4 s for 10^6 small objects.
 *
 * Not everything can be done in frames. A single text or binary value is encoded at once, and a large array is compared
 * with a copy: 10 ms for 10^6 items. A `Map` or `Set` moves all its entries when it grows, also in an apply: that takes
 * 50 ms at 2 ** 19 of them, and twice as long with each doubling.
 * And a plain object with 10^5 and more fields is slow in all that is done with it: use a `Map`.
 */
export class MemStateMachine<State, Request, Response> implements StateMachine<Request, Response, State> {
  /** After a restart the state is rebuilt from snapshot and log. */
  readonly isDurable = false;
  readonly readsByCodec = true;
  readonly validate?: (request: Request) => unknown;
  readonly versions: RequestVersions;
  readonly #options: MemStateMachineOptions<State, Request, Response>;
  readonly #guardsQueries: boolean;
  readonly #clock: Clock;
  readonly #timers: Timers;
  readonly #views: StateViews<State>;
  readonly #builder: StateBuilder;
  #codec: Codec<Request, Response> | null = null;
  #state: State;
  #lastApplied: LogId = NO_LOG_ID;
  #lastTimeMs = 0;
  #membership: StoredMembership = NO_MEMBERSHIP;
  #failedEntries = NO_FAILED_ENTRIES;
  #version = 1;
  /** Set when this node can't go on where others do. */
  #failure: ConsensusError | null = null;
  /** Snapshots that still read the state hold them back. */
  readonly #applies = new ApplyGate();

  /** @throws TypeError, RangeError when options contradict each other or lack something */
  constructor(options: MemStateMachineOptions<State, Request, Response>) {
    checkOptions(options);
    const { initialState, validate, snapshot, restore, mutableLevels = null, isSnapshotDetached = false } = options;
    const { clock = systemClock, timers = systemTimers } = options;
    this.#options = options;
    this.#guardsQueries = options.guardsQueries ?? process.env['NODE_ENV'] !== 'production';
    this.versions = options.versions ?? FIRST_VERSION;
    if (validate !== undefined) {
      this.validate = validate;
    }
    this.#clock = clock;
    this.#timers = timers;
    this.#state = initialState();
    if (snapshot !== undefined && restore !== undefined) {
      this.#views = customStateViews(snapshot, isSnapshotDetached);
      this.#builder = { kind: 'custom', restore };
    } else {
      const kind = kindOfState(this.#state);
      this.#views = plainStateViews(kind, mutableLevels, timers);
      this.#builder = { kind };
    }
  }

  /** The state, for reads. Never change it, and don't keep it: a restored snapshot puts another in its place. */
  get state(): State {
    return this.#state;
  }

  /** @throws TypeError if the query tries to change the state: see `guardsQueries` */
  read<T>(query: (state: State) => T): T {
    return this.#guardsQueries ? runGuarded(this.#state, query) : query(this.#state);
  }

  async open(codec: Codec<Request, Response>): Promise<AppliedState> {
    if (this.#codec !== null) {
      throw new StorageError('this MemStateMachine is open already: each node needs its own');
    }
    this.#codec = codec;
    this.#replaceState(this.#options.initialState(), {
      lastApplied: NO_LOG_ID,
      lastTimeMs: 0,
      membership: NO_MEMBERSHIP,
    });
    return this.applied();
  }

  useVersion(version: number): void {
    this.#version = version;
  }

  applied(): AppliedState {
    return { lastApplied: this.#lastApplied, lastTimeMs: this.#lastTimeMs, membership: this.#membership };
  }

  /**
   * Synchronous, unless a snapshot needs the state as it is. After an exception the entries before that one stay
   * applied, and nothing can be applied any more.
   * @throws StorageError with the entry, and as `cause` why: it can't be decoded, or the application threw what others
   *   may not have met, or anything with `fatalApplyErrors`
   */
  apply(
    entries: readonly Entry[],
    keep: KeepResponse = keepUnchanged,
  ): readonly ApplyResult<Response>[] | Promise<readonly ApplyResult<Response>[]> {
    if (this.#applies.isHeld) {
      return this.#applies.wait(() => this.#applyAll(entries, keep));
    }
    return this.#applyAll(entries, keep);
  }

  /** Applies wait until it resolves, and longer if the state could not be copied. */
  async snapshot(): Promise<StateSnapshot> {
    this.#checkUsable('snapshot');
    const applied = this.applied();
    const failedEntries = this.#failedEntries;
    const release = this.#applies.hold();
    try {
      const view = await this.#views.view(this.#state, release);
      this.#checkOpen('snapshot');
      return new MemStateSnapshot(applied, view, {
        slices: this.#slices(),
        mutableLevels: this.#options.mutableLevels ?? null,
        failedEntries,
      });
    } catch (error) {
      release();
      throw ConsensusError.is(error) ? error : new SnapshotError('the state could not be copied', error);
    }
  }

  get snapshotFormats(): readonly string[] {
    return [MEM_STATE_CODEC_ID];
  }

  /** @throws SnapshotError when the bytes are of another format, damaged or incomplete; the state is as before then */
  async restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    this.#checkOpen('restore');
    checkFormat(codecId);
    const { state, failedEntries } = await restoreState(this.#builder, meta, decodeSnapshot(chunks, this.#slices()));
    this.#checkOpen('restore');
    // A cast, because the kind of the state was checked, not its type.
    this.#replaceState(state as State, {
      lastApplied: meta.lastLogId,
      lastTimeMs: meta.lastTimeMs,
      membership: meta.membership,
    });
    this.#failedEntries = failedEntries;
  }

  /** Decodes the snapshot frame by frame and keeps nothing; `restore` of the options is not called. */
  async verify(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    checkFormat(codecId);
    await verifyState(this.#builder.kind, meta, decodeSnapshot(chunks, this.#slices(), { discardValues: true }));
  }

  async checksumOf(_codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<ContentChecksum | null> {
    const crc = await crcOfFrames(chunks);
    return this.#builder.kind === 'custom' ? null : contentChecksum(crc, this.#options.mutableLevels ?? null);
  }

  async close(): Promise<void> {
    this.#codec = null;
    this.#applies.drop('the state machine was closed');
  }

  #applyAll(entries: readonly Entry[], keep: KeepResponse): readonly ApplyResult<Response>[] {
    const codec = this.#checkUsable('apply');
    const responses: ApplyResult<Response>[] = [];
    for (const entry of entries) {
      try {
        // A caller that keeps a response gets back what it kept.
        responses.push(keep(entry.logId, this.#applyOne(entry, codec)) as ApplyResult<Response>);
      } catch (error) {
        this.#failure = entryFailure(entry.logId, error);
        throw this.#failure;
      }
      this.#lastApplied = entry.logId;
      this.#lastTimeMs = entry.timeMs;
      if (entry.membership !== null) {
        this.#membership = { logId: entry.logId, membership: entry.membership };
      }
    }
    return responses;
  }

  #applyOne(entry: Entry, codec: Codec<Request, Response>): ApplyResult<Response> {
    const { logId, kind, timeMs, payload } = entry;
    if (!followsApplied(entry, this.#lastApplied)) {
      const { term, index } = this.#lastApplied;
      throw new StorageError(
        `entry ${logId.term}:${logId.index} does not follow the last applied one, ${term}:${index}`,
      );
    }
    if (kind !== 'normal') {
      return undefined;
    }
    const request = decodeRequest(codec, payload);
    let response: Synchronous<Response>;
    try {
      const { term, index } = logId;
      response = this.#options.apply(this.#state, request, { logId: { term, index }, timeMs, version: this.#version });
    } catch (error) {
      if (this.#options.fatalApplyErrors === true) {
        throw error;
      }
      const failed = new FailedRequest(error, { isUndone: false });
      this.#failedEntries = withFailedEntry(this.#failedEntries, logId.index);
      return failed;
    }
    // It has the state, and may go on changing it: no node may apply anything after it.
    assertSynchronous(response, 'the node stops, as it may go on changing the state; correct it and start all nodes');
    // What is no promise is a Response.
    return response as Response;
  }

  #replaceState(state: State, applied: AppliedState): void {
    this.#state = state;
    this.#lastApplied = applied.lastApplied;
    this.#lastTimeMs = applied.lastTimeMs;
    this.#membership = applied.membership;
    this.#failedEntries = NO_FAILED_ENTRIES;
    this.#failure = null;
    // Open views go on reading the old state, which nothing changes any more.
    this.#applies.end('the state was replaced by that of a snapshot');
  }

  #slices(): Slices {
    return new Slices(this.#clock, this.#timers);
  }

  #checkOpen(action: string): Codec<Request, Response> {
    if (this.#codec === null) {
      throw new StorageError(`${action}: the state machine is not open`);
    }
    return this.#codec;
  }

  #checkUsable(action: string): Codec<Request, Response> {
    if (this.#failure !== null) {
      throw new StorageError(`${action}: ${this.#failure.message}`, this.#failure.cause);
    }
    return this.#checkOpen(action);
  }
}

const keepUnchanged: KeepResponse = (_logId, response) => response;

const OPTION_NAMES: OptionNames<MemStateMachineOptions<unknown, unknown, unknown>> = {
  initialState: 'synchronous',
  apply: 'synchronous',
  validate: 'synchronous?',
  versions: true,
  fatalApplyErrors: 'flag?',
  guardsQueries: 'flag?',
  mutableLevels: true,
  snapshot: 'function?',
  isSnapshotDetached: 'flag?',
  restore: 'function?',
  clock: true,
  timers: true,
};

function checkOptions<State, Request, Response>(options: MemStateMachineOptions<State, Request, Response>): void {
  checkOptionNames('MemStateMachine', options, OPTION_NAMES);
  const { snapshot, restore, mutableLevels, isSnapshotDetached } = options;
  if ((snapshot === undefined) !== (restore === undefined)) {
    throw new TypeError("pass both 'snapshot' and 'restore', or neither");
  }
  if (mutableLevels !== undefined && (!Number.isSafeInteger(mutableLevels) || mutableLevels < 1)) {
    throw new RangeError(`'mutableLevels' is ${describeValue(mutableLevels)}, it must be a whole number from 1 on`);
  }
  if (mutableLevels !== undefined && snapshot !== undefined) {
    throw new TypeError("'mutableLevels' is for states without 'snapshot'; with it, there is 'isSnapshotDetached'");
  }
  if (isSnapshotDetached === true && (snapshot === undefined || isGenerator(snapshot))) {
    throw new TypeError("'isSnapshotDetached' needs a 'snapshot' that takes what it needs before it returns");
  }
}

/** Such a function does nothing before its first value is asked for. */
function isGenerator(candidate: (...args: never) => unknown): boolean {
  return /Generator/.test(Object.prototype.toString.call(candidate));
}

function checkFormat(codecId: string): void {
  if (codecId !== MEM_STATE_CODEC_ID) {
    throw new SnapshotError(`the snapshot is in format '${codecId}', this node reads '${MEM_STATE_CODEC_ID}'`);
  }
}

function decodeRequest<Request>(codec: Codec<Request, unknown>, payload: Uint8Array): Request {
  try {
    return codec.decodeRequest(payload);
  } catch (error) {
    if (ConsensusError.is(error)) {
      throw error;
    }
    throw new SerializationError("the request can't be decoded", error);
  }
}

interface Waiting {
  readonly run: () => void;
  readonly reject: (error: unknown) => void;
}

class ApplyGate {
  readonly #holds = new Set<() => void>();
  #waiting: Waiting[] = [];

  get isHeld(): boolean {
    return this.#holds.size > 0;
  }

  /** Holds applies back until the function that it returns was called, once or more. */
  hold(): () => void {
    const release = (): void => {
      if (this.#holds.delete(release) && this.#holds.size === 0) {
        this.#runAll();
      }
    };
    this.#holds.add(release);
    return release;
  }

  /** Runs an apply when nothing holds it back any more, in the order of the calls. */
  wait<Result>(apply: () => Result): Promise<Result> {
    return new Promise((resolve, reject) => {
      const run = (): void => {
        try {
          resolve(apply());
        } catch (error) {
          reject(error);
        }
      };
      this.#waiting.push({ run, reject });
    });
  }

  /** Rejects what waits. */
  drop(reason: string): void {
    for (const { reject } of this.#takeAll()) {
      reject(new StorageError(`nothing was applied: ${reason}`));
    }
  }

  /** Rejects what waits, and holds nothing back from now on. */
  end(reason: string): void {
    this.#holds.clear();
    this.drop(reason);
  }

  /** At once, so that nothing can be applied before them. */
  #runAll(): void {
    for (const { run } of this.#takeAll()) {
      run();
    }
  }

  #takeAll(): readonly Waiting[] {
    const waiting = this.#waiting;
    this.#waiting = [];
    return waiting;
  }
}
