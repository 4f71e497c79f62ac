/**
 * Stands before the state machine of an application, whatever it is, and lets each request of a client session through
 * once. For one that was applied before, the state machine is given a blank entry, and the caller the first response.
 *
 * ```text
 *   log            17 registration   18 request 1   19 request of no session   20 request 1, again
 *   state machine  17 blank          18 request     19 request                 20 blank
 * ```
 */

import { BusyError, SessionExpiredError, StorageError } from '../base/errors.ts';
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
import { Refusal } from './result-codec.ts';
import {
  acknowledgedUpToIn,
  isActivation,
  isInSession,
  isKnownInSession,
  isWrapped,
  numberIn,
  requestIn,
  sessionIdIn,
  unwrap,
} from './session-bytes.ts';
import { changedRecords, sessionsIn } from './session-records.ts';
import { answerOf, resultOf } from './session-responses.ts';
import { checksumWithSessions, formatWithSessions, openSnapshot, SnapshotWithSessions } from './session-snapshot.ts';
import { isOver, SESSIONS_MAX, type SessionState, SessionTable } from './session-table.ts';
import type { SkippedEntries } from './skipped-entries.ts';

type Results = readonly unknown[];

/** Ends an entry that the state machine gets only as a blank one. */
type Step = () => unknown;

/** Entries whose fate does not depend on each other. */
interface Run {
  /** What the state machine gets. */
  readonly entries: readonly Entry[];
  /** What is to be done instead when one was applied that stands for something else, by its place. */
  readonly steps: readonly (Step | null)[] | null;
}

type AnyStateMachine = StateMachine<unknown, unknown>;

const asItIs: KeepResponse = (_logId, response) => response;

export class SessionStateMachine implements AnyStateMachine {
  readonly isDurable: boolean;
  /** A state that survives a restart without its sessions would apply requests again. */
  readonly supportsSessions: boolean;
  readonly read?: NonNullable<AnyStateMachine['read']>;
  readonly verify?: NonNullable<AnyStateMachine['verify']>;
  readonly syncInPlace?: () => Promise<number>;
  readonly snapshotFormats?: readonly string[];
  readonly versions: RequestVersions;
  readonly #inner: AnyStateMachine;
  readonly #codec: CheckedCodec;
  readonly #table: SessionTable;
  /** A snapshot is being begun, with the sessions as they are. */
  #taking: Promise<unknown> | null = null;
  /** Counts the runs that were planned: a session that pointed at its last run would keep all its entries in memory. */
  #plans = 0;

  constructor(inner: AnyStateMachine, codec: CheckedCodec) {
    this.isDurable = inner.isDurable;
    this.supportsSessions = !inner.isDurable || inner.records !== undefined;
    this.versions = checkedVersions(inner, this.supportsSessions);
    this.#inner = inner;
    this.#codec = codec;
    this.#table = new SessionTable({ tellsChanges: inner.records !== undefined });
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

  /** Which requests in the log were not applied; see `SkippedEntries`. */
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

  /** That of the requests that are applied next. */
  get version(): number {
    return this.#table.version.current;
  }

  apply(entries: readonly Entry[], keep: KeepResponse = asItIs): Results | Promise<Results> {
    if (!entries.some(({ payload }) => isWrapped(payload))) {
      this.#requireVersion(entries);
      return this.#inner.apply(entries, keep);
    }
    if (this.#taking !== null) {
      return this.#taking.then(() => this.#applyFrom(entries, 0, keep));
    }
    return this.#applyFrom(entries, 0, keep);
  }

  async snapshot(): Promise<StateSnapshot> {
    if (this.#inner.records !== undefined) {
      return await this.#inner.snapshot();
    }
    const { skipped, version } = this.#table;
    const others = [skipped.record(), version.record()].filter((record) => record !== null);
    const kept = { sessions: this.#table.copy(), others };
    const taking = this.#inner.snapshot();
    this.#taking = taking.catch(() => undefined);
    try {
      const snapshot = await taking;
      const isPlain = kept.sessions.length === 0 && others.length === 0;
      return isPlain ? snapshot : new SnapshotWithSessions(snapshot, kept, this.#codec);
    } finally {
      this.#taking = null;
    }
  }

  async restore(meta: SnapshotMeta, codecId: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const { records, format, rest } = await openSnapshot(codecId, chunks);
    // Before the state is gone that they would replace.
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

  /** `given`: for a state that does not store them itself. */
  #load(given: readonly StateRecord[]): void {
    const stored = this.#inner.records?.();
    const records = stored === undefined ? given : [...stored];
    this.#table.replace(sessionsIn(this.#codec, records));
    this.#table.skipped.load(records);
    this.#table.version.load(records);
    this.#useVersion();
  }

  /** @throws StorageError when this release is too old for the state */
  #useVersion(): void {
    const { max } = this.versions;
    if (this.version > max) {
      const what = `the cluster applies requests of version ${this.version}, this release up to ${max}`;
      throw new StorageError(`${what}: start a release that has ${this.version}`);
    }
    this.#inner.useVersion?.(this.version);
  }

  /** @throws BusyError for requests of a version that this release has forgotten: all members will have a newer one soon */
  checkTaken(payload: Uint8Array): void {
    const { min } = this.versions;
    if (this.version < min && !isActivation(payload)) {
      const message = `requests are of version ${this.version} until all members have ${min}: retry when they run`;
      throw new BusyError('version', message);
    }
  }

  /** @throws StorageError when this release has forgotten what these entries need */
  #requireVersion(entries: readonly Entry[]): void {
    const { min } = this.versions;
    if (this.version < min && entries.some(({ kind }) => kind === 'normal')) {
      const what = `the log has requests of version ${this.version}, and this release begins with ${min}`;
      throw new StorageError(`${what}: start the release before, have it build a snapshot, and then this one`);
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

  /** What they are in the log begins at `from`. */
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
    const end = (place: number, response: unknown): unknown => {
      isEnded[place] = 1;
      ended += 1;
      // A cast: each place has an entry.
      const entry = logged[from + place] as Entry;
      const step = steps === null ? null : (steps[place] ?? null);
      return keep(entry.logId, step === null ? this.#keep(entry, response) : step());
    };
    const results = this.#inner.apply(
      entries,
      ({ index }, response) => end(index - firstIndex, response),
      () => changedRecords(this.#codec, this.#table),
    );
    // A state machine need not use `keep`.
    const finish = (ready: Results): Results =>
      ended === entries.length
        ? ready
        : ready.map((result, place) => (isEnded[place] === 1 ? result : end(place, result)));
    return results instanceof Promise ? results.then(finish) : finish(results);
  }

  /** Are they what they nearly always are: requests that come for the first time, and that the state machine gets as they are? */
  #areAllNew(entries: readonly Entry[]): boolean {
    if (!this.#codec.readsWrapped) {
      return false;
    }
    this.#plans += 1;
    for (const { payload, timeMs } of entries) {
      if (!isWrapped(payload)) {
        continue;
      }
      const session = isInSession(payload) ? this.#table.get(sessionIdIn(payload)) : undefined;
      const number = numberIn(payload);
      const newest = session?.plannedIn === this.#plans ? session.plannedNumber : (session?.answers.newest ?? 0);
      if (session === undefined || number <= newest || isOver(session, timeMs)) {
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
      // A cast: it is less than the length.
      const entry = entries[at] as Entry;
      const { logId, timeMs, payload } = entry;
      if (!isWrapped(payload)) {
        add(run, entry, null);
      } else if (isInSession(payload)) {
        if (!this.#planRequest(run, entry)) {
          break;
        }
      } else {
        const wrapped = unwrap(payload);
        if (wrapped.type === 'registration') {
          add(run, blankEntry(logId, timeMs), () => this.#register(logId.index, wrapped.ttlMs, timeMs));
          // Whether later entries belong to a session is known when this one is applied.
          break;
        }
        if (wrapped.type === 'activation') {
          add(run, blankEntry(logId, timeMs), () => {
            this.#table.version.activate(wrapped.version);
            this.#useVersion();
          });
          // Later entries are of another version.
          break;
        }
        if (wrapped.type === 'recovery') {
          add(run, this.#recoveryEntry(entry, wrapped.bumpIndex), null);
        } else {
          add(run, this.#codec.readsWrapped ? entry : normalEntry(logId, timeMs, wrapped.request), null);
        }
      }
    }
    return run;
  }

  /** The entry that the state machine receives in place of a recovery entry. */
  #recoveryEntry({ logId, timeMs }: Entry, bumpIndex: number): Entry {
    return this.#inner.recoveryRequest === undefined
      ? blankEntry(logId, timeMs)
      : normalEntry(logId, timeMs, this.#codec.encodeForApply(this.#inner.recoveryRequest(bumpIndex)));
  }

  /** Returns whether it could be done: what an earlier entry of the run does to the same session is not known yet. */
  #planRequest(run: PlannedRun, entry: Entry): boolean {
    const { logId, timeMs, payload } = entry;
    const sessionId = sessionIdIn(payload);
    const number = numberIn(payload);
    const session = this.#table.get(sessionId);
    if (session === undefined || isOver(session, timeMs)) {
      if (session?.plannedIn === this.#plans) {
        return false;
      }
      add(run, blankEntry(logId, timeMs), () => {
        this.#table.skipped.add(logId.index);
        return new Refusal(new SessionExpiredError(`client session ${sessionId} has expired`));
      });
      return true;
    }
    if (session.plannedIn === this.#plans && number <= session.plannedNumber) {
      return false;
    }
    session.plannedIn = this.#plans;
    session.plannedNumber = number;
    if (number <= session.answers.acknowledgedUpTo || session.answers.has(number)) {
      add(run, blankEntry(logId, timeMs), () => {
        this.#table.use(session, acknowledgedUpToIn(payload), timeMs);
        return this.#repeat(session, number, logId);
      });
    } else {
      add(run, this.#codec.readsWrapped ? entry : normalEntry(logId, timeMs, requestIn(payload)), null);
    }
    return true;
  }

  /** `entry` is as it lies in the log. Whether it is of a session was looked up just before it was applied. */
  #keep({ logId, timeMs, payload }: Entry, response: unknown): unknown {
    const session = isKnownInSession(payload) ? this.#table.get(sessionIdIn(payload)) : undefined;
    if (session === undefined) {
      return response;
    }
    const number = numberIn(payload);
    this.#table.use(session, acknowledgedUpToIn(payload, number), timeMs);
    const answer = answerOf(this.#codec, logId, response);
    this.#table.keep(session, number, answer);
    return response instanceof FailedRequest ? response : answer;
  }

  #repeat(session: SessionState, number: number, { index }: LogId): unknown {
    this.#table.skipped.add(index);
    if (session.answers.has(number)) {
      return resultOf(session.answers.get(number));
    }
    return new Refusal(new SessionExpiredError(`request ${number} of client session ${session.id} was given up`));
  }

  #register(id: number, ttlMs: number, timeMs: number): unknown {
    if (this.#table.register(id, ttlMs, timeMs)) {
      return undefined;
    }
    const message = `there are ${SESSIONS_MAX} client sessions: use one for many requests, or wait until some expire`;
    return new Refusal(new BusyError('sessions', message));
  }
}

function checkedVersions({ versions = FIRST_VERSION }: AnyStateMachine, keepsRecords: boolean): RequestVersions {
  const { min, max } = versions;
  if (!(Number.isSafeInteger(min) && Number.isSafeInteger(max) && min >= 1 && max >= min)) {
    throw new RangeError(`versions must be whole numbers from 1 on, min and max, not ${JSON.stringify(versions)}`);
  }
  if (max > 1 && !keepsRecords) {
    throw new TypeError('a state that survives restarts needs `records` for `versions`: see the port StateMachine');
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
