/**
 * What all nodes remember of client sessions (thesis §6.3): the responses that their callers may not have yet. It follows
 * from the log alone, so that it is the same on every node.
 */

import { KeptAnswers } from './cached-responses.ts';
import { RequestVersion } from './request-version.ts';
import { type Answer, answerBytes, GIVEN_UP } from './session-responses.ts';
import { SkippedEntries } from './skipped-entries.ts';

/** More are refused until others have expired. The same in all releases, as nodes must agree on who is refused. */
export const SESSIONS_MAX = 10_000;

/** When responses take more, the oldest sessions lose theirs. That their requests were applied stays known. */
const ANSWERS_BYTES_MAX = 32 * 1024 * 1024;

/** All that is remembered of a session. */
export interface SessionState {
  /** The index of the entry that registered it. */
  readonly id: number;
  readonly ttlMs: number;
  /** `timeMs` of the last entry that used it. */
  usedMs: number;
  /** What was returned for the requests whose answers the caller may not have yet. */
  readonly answers: KeptAnswers;
  /** Scratch of `SessionStateMachine`: the last run that was planned with it, and the newest request in that. */
  plannedIn: number;
  plannedNumber: number;
}

/** `acknowledgedUpTo`: see `KeptAnswers`. */
export function newSession({
  acknowledgedUpTo,
  id,
  ttlMs,
  usedMs,
}: Pick<SessionState, 'id' | 'ttlMs' | 'usedMs'> & { readonly acknowledgedUpTo: number }): SessionState {
  return { id, ttlMs, usedMs, answers: new KeptAnswers(acknowledgedUpTo), plannedIn: 0, plannedNumber: 0 };
}

/** By this time of the log. */
export function isOver({ usedMs, ttlMs }: SessionState, timeMs: number): boolean {
  return timeMs - usedMs > ttlMs;
}

/** For a state on the disk: a session, and the numbers of its answers that came or went. */
export type SessionChanges = Map<SessionState, Set<number>>;

export class SessionTable {
  readonly skipped: SkippedEntries = new SkippedEntries();
  readonly version: RequestVersion = new RequestVersion();
  readonly #sessions = new Map<number, SessionState>();
  /** That which was asked for last: many requests in a row are of one. */
  #last: SessionState | undefined = undefined;
  #keptBytes = 0;
  /** `null`: nobody asks for them. */
  #changes: SessionChanges | null;

  constructor({ tellsChanges }: { readonly tellsChanges: boolean }) {
    this.#changes = tellsChanges ? new Map() : null;
  }

  get(id: number): SessionState | undefined {
    if (this.#last?.id !== id) {
      this.#last = this.#sessions.get(id);
    }
    return this.#last;
  }

  /** All as they are now, in the order in which they were registered. */
  copy(): readonly SessionState[] {
    return Array.from(this.#sessions.values(), (session) => ({ ...session, answers: session.answers.copy() }));
  }

  /** Returns whether there was room for it. */
  register(id: number, ttlMs: number, timeMs: number): boolean {
    for (const session of this.#sessions.values()) {
      if (isOver(session, timeMs)) {
        this.#changed(session);
        this.#drop(session, session.answers.newest);
        this.#sessions.delete(session.id);
        this.#last = undefined;
      }
    }
    if (this.#sessions.size >= SESSIONS_MAX) {
      return false;
    }
    const session = newSession({ id, ttlMs, usedMs: timeMs, acknowledgedUpTo: 0 });
    this.#sessions.set(id, session);
    this.#changed(session);
    return true;
  }

  /** A request came in, for the first time or again. */
  use(session: SessionState, acknowledgedUpTo: number, timeMs: number): void {
    session.usedMs = Math.max(session.usedMs, timeMs);
    this.#changed(session);
    if (acknowledgedUpTo > session.answers.acknowledgedUpTo) {
      this.#drop(session, acknowledgedUpTo);
    }
  }

  /** Remembers what a request returned. */
  keep(session: SessionState, number: number, answer: Answer): void {
    session.answers.set(number, answer);
    this.#changes?.get(session)?.add(number);
    this.#keptBytes += answerBytes(answer);
    if (this.#keptBytes > ANSWERS_BYTES_MAX) {
      this.#makeRoom();
    }
  }

  /** What changed since the last call. */
  takeChanges(): SessionChanges {
    const changes = this.#changes ?? new Map();
    this.#changes = new Map();
    return changes;
  }

  /** These are all there are. */
  replace(sessions: Iterable<SessionState>): void {
    this.#sessions.clear();
    this.#last = undefined;
    this.#changes?.clear();
    this.#keptBytes = 0;
    for (const session of sessions) {
      this.#sessions.set(session.id, session);
      for (const [, answer] of session.answers) {
        this.#keptBytes += answerBytes(answer);
      }
    }
  }

  #changed(session: SessionState): Set<number> | null {
    if (this.#changes === null) {
      return null;
    }
    const numbers = this.#changes.get(session) ?? new Set();
    this.#changes.set(session, numbers);
    return numbers;
  }

  #drop(session: SessionState, upTo: number): void {
    const changed = this.#changes?.get(session);
    session.answers.answerUpTo(upTo, (number, answer) => {
      this.#keptBytes -= answerBytes(answer);
      changed?.add(number);
    });
  }

  #makeRoom(): void {
    for (const session of this.#sessions.values()) {
      const changed = this.#changed(session);
      for (const [number, answer] of session.answers) {
        this.#keptBytes -= answerBytes(answer);
        session.answers.set(number, GIVEN_UP);
        changed?.add(number);
      }
      if (this.#keptBytes <= ANSWERS_BYTES_MAX / 2) {
        return;
      }
    }
  }
}
