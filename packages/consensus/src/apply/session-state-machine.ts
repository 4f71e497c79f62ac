/**
 * Wraps the application's state machine so that each request of a client session is applied at most once (thesis §6.3).
 * For a duplicate, the state machine receives a blank entry and the caller receives the cached response.
 *
 * ```text
 *   log            17 registration   18 request 1   19 request without session   20 request 1, retried
 *   state machine  17 blank          18 request     19 request                   20 blank
 * ```
 */

import { BusyError, SessionExpiredError, StorageError } from '../base/errors.ts';
import {
  acknowledgedUpToIn,
  isActivation,
  isInSession,
  numberIn,
  PLAIN,
  requestIn,
  sessionIdIn,
  unwrap,
} from '../codec/session-bytes.ts';
import { blankEntry, type Entry, normalEntry } from '../core/entry.ts';
import type { LogId } from '../core/ids.ts';
import type { SnapshotMeta } from '../core/message.ts';
import { FailedRequest } from '../ports/apply-function.ts';
import type { StoreIdentity, StoreOptions } from '../ports/log-store.ts';
import {
  type AppliedState,
  type ContentChecksum,
  FIRST_VERSION,
  type KeepResponse,
  type RequestVersions,
  type StateMachine,
  type StateRecord,
  type StateSnapshot,
} from '../ports/state-machine.ts';
import type { CheckedCodec } from './checked-codec.ts';
import { RejectedResult } from './result-codec.ts';
import { resultOf, toCachedResponse } from './session-responses.ts';
import {
  changedRecords,
  checksumWithSessions,
  formatWithSessions,
  openSnapshot,
  SnapshotWithSessions,
  sessionsIn,
} from './session-storage.ts';
import type { SkippedEntries } from './session-table.ts';
import { isExpired, SESSIONS_MAX, type SessionState, SessionTable } from './session-table.ts';

type Results = readonly unknown[];

/** Computes the result of an entry that the state machine receives as a blank entry. */
type Step = () => unknown;

/** Consecutive entries that can be applied in one call, because the handling of each does not depend on the others. */
interface Run {
  /** The entries as the state machine receives them. */
  readonly entries: readonly Entry[];
  /** For each entry that was replaced by a blank one, the step to run when it is applied. */
  readonly steps: readonly (Step | null)[] | null;
}

type AnyStateMachine = StateMachine<unknown, unknown>;

const identity: KeepResponse = (_logId, response) => response;

export class SessionStateMachine implements AnyStateMachine {
  readonly isDurable: boolean;
  /**
   * False for a durable state machine that cannot store the sessions, because it would apply duplicates after a
   * restart.
   */
  readonly supportsSessions: boolean;
  readonly read?: NonNullable<AnyStateMachine['read']>;
  readonly verify?: NonNullable<AnyStateMachine['verify']>;
  readonly syncInPlace?: () => Promise<number>;
  readonly snapshotFormats?: readonly string[];
  readonly versions: RequestVersions;
  readonly #inner: AnyStateMachine;
  readonly #codec: CheckedCodec;
  readonly #table: SessionTable;
  /**
   * Numbers the planned runs. Sessions store this number, because a reference to the run would keep its entries alive.
   */
  #plans = 0;

  constructor(inner: AnyStateMachine, codec: CheckedCodec) {
    this.isDurable = inner.isDurable;
    this.supportsSessions = !inner.isDurable || inner.records !== undefined;
    this.versions = checkedVersions(inner, this.supportsSessions);
    this.#inner = inner;
    this.#codec = codec;
    this.#table = new SessionTable({ tracksChanges: inner.records !== undefined });
    if (inner.read !== undefined) {
      this.read = (query) => inner.read?.(query) as ReturnType<typeof query>;
    }
    if (inner.verify !== undefined) {
      this.verify = (meta, codecId, chunks) => this.#verify(meta, codecId, chunks);
    }
    if (inner.isDurable && inner.syncInPlace !== undefined) {
      this.syncInPlace = inner.syncInPlace.bind(inner);
    }
    const { snapshotFormats } = inner;
    if (snapshotFormats !== undefined) {
      this.snapshotFormats = [...snapshotFormats, ...snapshotFormats.map(formatWithSessions)];
    }
  }

  get skipped(): SkippedEntries {
    return this.#table.skipped;
  }

  async open(codec: CheckedCodec, identity: StoreIdentity, options?: StoreOptions): Promise<AppliedState> {
    const applied = await this.#inner.open(codec, identity, options);
    this.#load([]);
    return applied;
  }

  async checkFiles(): Promise<void> {
    await this.#inner.checkFiles?.();
  }

  applied(): AppliedState {
    return this.#inner.applied();
  }

  /** The request version that applies to the next entry. */
  get version(): number {
    return this.#table.version.current;
  }

  apply(entries: readonly Entry[], keep: KeepResponse = identity): Results | Promise<Results> {
    return this.#applyFrom(entries, 0, keep);
  }

  async snapshot(): Promise<StateSnapshot> {
    if (this.#inner.records !== undefined) {
      return await this.#inner.snapshot();
    }
    const { skipped, version } = this.#table;
    const others = [skipped.record(), version.record()].filter((record) => record !== null);
    const kept = { sessions: this.#table.copy(), others };
    const snapshot = await this.#inner.snapshot();
    const isPlain = kept.sessions.length === 0 && others.length === 0;
    return isPlain ? snapshot : new SnapshotWithSessions(snapshot, kept, this.#codec);
  }

  async restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const { records, format, rest } = await openSnapshot(codecId, chunks);
    // Validate the sessions before the current state is replaced.
    sessionsIn(this.#codec, records);
    await this.#inner.restore(meta, format, rest);
    this.#load(records);
  }

  async checksumOf(codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<ContentChecksum | null> {
    if (this.#inner.checksumOf === undefined) {
      return null;
    }
    const { sessionsCrc, format, rest } = await openSnapshot(codecId, chunks);
    return checksumWithSessions(await this.#inner.checksumOf(format, rest), sessionsCrc);
  }

  async close(): Promise<void> {
    await this.#inner.close();
  }

  async #verify(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const { records, format, rest } = await openSnapshot(codecId, chunks);
    sessionsIn(this.#codec, records);
    await this.#inner.verify?.(meta, format, rest);
  }

  /** Loads the session table from the state machine's own records or, if it stores none, from `given`. */
  #load(given: readonly StateRecord[]): void {
    const stored = this.#inner.records?.();
    const records = stored === undefined ? given : [...stored];
    this.#table.replace(sessionsIn(this.#codec, records));
    this.#table.skipped.load(records);
    this.#table.version.load(records);
    this.#useVersion();
  }

  /** @throws StorageError if the active request version is newer than this release supports */
  #useVersion(): void {
    const { max } = this.versions;
    if (this.version > max) {
      const what = `the cluster uses request version ${this.version}, but this release supports only up to ${max}`;
      throw new StorageError(`${what}; start a release that supports version ${this.version}`);
    }
    this.#inner.useVersion?.(this.version);
  }

  /** @throws BusyError if the active request version is older than this release supports; an upgrade is in progress */
  checkVersionAccepted(payload: Uint8Array): void {
    const { min } = this.versions;
    if (this.version < min && !isActivation(payload)) {
      const message = `request version ${this.version} stays active until all members support ${min}; retry after the upgrade`;
      throw new BusyError('version', message);
    }
  }

  /** @throws StorageError if the entries have a request version that this release no longer supports */
  #requireVersion(entries: readonly Entry[]): void {
    const { min } = this.versions;
    if (this.version < min && entries.some(({ kind }) => kind === 'normal')) {
      const what = `the log has requests of version ${this.version}, but this release supports only ${min} and later`;
      throw new StorageError(`${what}; start the previous release, let it build a snapshot, then upgrade again`);
    }
  }

  #applyFrom(entries: readonly Entry[], from: number, keep: KeepResponse): Results | Promise<Results> {
    const run = from === 0 && this.#areAllNew(entries) ? { entries, steps: null } : this.#plan(entries, from);
    const next = from + run.entries.length;
    const results = this.#applyRun(run, entries, from, keep);
    if (next === entries.length) {
      return results;
    }
    if (results instanceof Promise) {
      return results.then(async (ready) => ready.concat(await this.#applyFrom(entries, next, keep)));
    }
    const others = this.#applyFrom(entries, next, keep);
    return others instanceof Promise ? others.then((ready) => results.concat(ready)) : results.concat(others);
  }

  /** `logged[from]` is the original log entry that corresponds to the first entry of the run. */
  #applyRun(
    { entries, steps }: Run,
    logged: readonly Entry[],
    from: number,
    keep: KeepResponse,
  ): Results | Promise<Results> {
    this.#requireVersion(entries);
    const firstIndex = entries[0]?.logId.index ?? 0;
    const isEnded = new Uint8Array(entries.length);
    let ended = 0;
    const end = (slot: number, response: unknown): unknown => {
      isEnded[slot] = 1;
      ended += 1;
      // Safe: the run is a subrange of `logged`.
      const entry = logged[from + slot] as Entry;
      const step = steps === null ? null : (steps[slot] ?? null);
      return keep(entry.logId, step === null ? this.#keep(entry, response) : step());
    };
    const results = this.#inner.apply(
      entries,
      ({ index }, response) => end(index - firstIndex, response),
      () => changedRecords(this.#codec, this.#table),
    );
    // A state machine is not required to call `keep`, so complete any entries that it skipped.
    const finish = (ready: Results): Results =>
      ended === entries.length
        ? ready
        : ready.map((result, slot) => (isEnded[slot] === 1 ? result : end(slot, result)));
    return results instanceof Promise ? results.then(finish) : finish(results);
  }

  /** The fast path: true if every session request is new and the state machine can take the entries unchanged. */
  #areAllNew(entries: readonly Entry[]): boolean {
    if (!this.#codec.readsWrapped) {
      return false;
    }
    this.#plans += 1;
    for (const { kind, payload, timeMs } of entries) {
      if (kind !== 'normal' || payload[0] === PLAIN) {
        continue;
      }
      const session = isInSession(payload) ? this.#table.get(sessionIdIn(payload)) : undefined;
      const number = numberIn(payload);
      const newest = session?.plannedIn === this.#plans ? session.plannedNumber : (session?.responses.newest ?? 0);
      if (session === undefined || number <= newest || isExpired(session, timeMs)) {
        return false;
      }
      session.plannedIn = this.#plans;
      session.plannedNumber = number;
    }
    return true;
  }

  #plan(entries: readonly Entry[], from: number): Run {
    this.#plans += 1;
    const run: PlannedRun = { entries: [], steps: [] };
    for (let at = from; at < entries.length; at += 1) {
      // Safe: the loop condition keeps `at` within the array.
      const entry = entries[at] as Entry;
      const { logId, timeMs, payload } = entry;
      if (entry.kind !== 'normal') {
        add(run, entry, null);
      } else if (isInSession(payload)) {
        if (!this.#planRequest(run, entry)) {
          break;
        }
      } else {
        const wrapped = unwrap(payload);
        if (wrapped.type === 'registration') {
          add(run, blankEntry(logId, timeMs), () => this.#register(logId.index, wrapped.ttlMs, timeMs));
          // Later entries may belong to this session, which exists only once the registration is applied.
          break;
        }
        if (wrapped.type === 'activation') {
          add(run, blankEntry(logId, timeMs), () => {
            this.#table.version.activate(wrapped.version);
            this.#useVersion();
          });
          // Later entries have a different request version.
          break;
        }
        if (wrapped.type === 'recovery') {
          add(run, this.#recoveryEntry(entry, wrapped.bumpIndex), null);
        } else {
          add(run, wrapped.type === 'discarded' ? blankEntry(logId, timeMs) : this.#forApply(entry), null);
        }
      }
    }
    return run;
  }

  /** A state machine that reads payloads itself gets a copy of the application's request, which it may retain. */
  #forApply(entry: Entry): Entry {
    const { logId, timeMs, payload } = entry;
    return this.#codec.readsWrapped ? entry : normalEntry(logId, timeMs, new Uint8Array(requestIn(payload) ?? []));
  }

  /** The entry that the state machine receives in place of a recovery entry. */
  #recoveryEntry({ logId, timeMs }: Entry, bumpIndex: number): Entry {
    return this.#inner.recoveryRequest === undefined
      ? blankEntry(logId, timeMs)
      : normalEntry(logId, timeMs, this.#codec.encodeForApply(this.#inner.recoveryRequest(bumpIndex)));
  }

  /** Adds a session request to the run. Returns false if its handling depends on an earlier entry of the same run. */
  #planRequest(run: PlannedRun, entry: Entry): boolean {
    const { logId, timeMs, payload } = entry;
    const sessionId = sessionIdIn(payload);
    const number = numberIn(payload);
    const session = this.#table.get(sessionId);
    if (session === undefined || isExpired(session, timeMs)) {
      if (session?.plannedIn === this.#plans) {
        return false;
      }
      add(run, blankEntry(logId, timeMs), () => {
        this.#table.skipped.add(logId.index);
        return new RejectedResult(new SessionExpiredError(`client session ${sessionId} has expired`));
      });
      return true;
    }
    if (session.plannedIn === this.#plans && number <= session.plannedNumber) {
      return false;
    }
    session.plannedIn = this.#plans;
    session.plannedNumber = number;
    if (number <= session.responses.acknowledgedUpTo || session.responses.has(number)) {
      add(run, blankEntry(logId, timeMs), () => {
        this.#table.use(session, acknowledgedUpToIn(payload), timeMs);
        return this.#repeat(session, number, logId);
      });
    } else {
      add(run, this.#forApply(entry), null);
    }
    return true;
  }

  /** Caches the response if the original log entry belongs to a session. Its header was validated during planning. */
  #keep({ logId, timeMs, payload }: Entry, response: unknown): unknown {
    const session = isInSession(payload) ? this.#table.get(sessionIdIn(payload)) : undefined;
    if (session === undefined) {
      return response;
    }
    const number = numberIn(payload);
    this.#table.use(session, acknowledgedUpToIn(payload), timeMs);
    const cached = toCachedResponse(this.#codec, logId, response);
    this.#table.keep(session, number, cached);
    return response instanceof FailedRequest ? response : cached;
  }

  #repeat(session: SessionState, number: number, { index }: LogId): unknown {
    this.#table.skipped.add(index);
    if (session.responses.has(number)) {
      return resultOf(session.responses.get(number));
    }
    return new RejectedResult(
      new SessionExpiredError(`the response to request ${number} of client session ${session.id} is no longer cached`),
    );
  }

  #register(id: number, ttlMs: number, timeMs: number): unknown {
    if (this.#table.register(id, ttlMs, timeMs)) {
      return undefined;
    }
    const message = `the limit of ${SESSIONS_MAX} client sessions is reached; reuse sessions, or wait until some expire`;
    return new RejectedResult(new BusyError('sessions', message));
  }
}

function checkedVersions({ versions = FIRST_VERSION }: AnyStateMachine, keepsRecords: boolean): RequestVersions {
  const { min, max } = versions;
  if (!(Number.isSafeInteger(min) && Number.isSafeInteger(max) && min >= 1 && max >= min)) {
    throw new RangeError(`versions must have integers with 1 <= min <= max, not ${JSON.stringify(versions)}`);
  }
  if (max > 1 && !keepsRecords) {
    throw new TypeError('a durable state machine must implement `records` to use `versions`; see StateMachine');
  }
  return versions;
}

interface PlannedRun extends Run {
  readonly entries: Entry[];
  readonly steps: (Step | null)[];
}

function add({ entries, steps }: PlannedRun, entry: Entry, step: Step | null): void {
  entries.push(entry);
  steps.push(step);
}
