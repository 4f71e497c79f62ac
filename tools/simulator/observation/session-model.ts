/**
 * Derives from the committed log which session requests must be applied (thesis §6.3). It is independent of the
 * library's implementation, and discards only what the thesis allows.
 */

import { requestsOf } from '../../../packages/consensus/src/codec/batch.ts';
import { unwrap } from '../../../packages/consensus/src/codec/session-bytes.ts';
import { blankEntry, type Entry, normalEntry } from '../../../packages/consensus/src/core/entry.ts';
import type { LogId } from '../../../packages/consensus/src/core/ids.ts';
import { Tally } from '../tally.ts';

interface KnownSession {
  readonly ttlMs: number;
  usedMs: number;
  acknowledgedUpTo: number;
  readonly applied: Set<number>;
}

const SITUATIONS = ['request of a session committed again', 'request of an expired session committed'] as const;

export class SessionModel {
  readonly situations: Tally<(typeof SITUATIONS)[number]> = new Tally(SITUATIONS);
  readonly #sessions = new Map<number, KnownSession>();

  /** Returns, for each index of the next committed entry, what the state machine must receive. */
  given(entry: Entry): readonly Entry[] {
    const { logId, timeMs, kind, payload, count } = entry;
    if (kind !== 'normal') {
      return [entry];
    }
    return requestsOf(payload, count).map((request, position) =>
      this.#given({ term: logId.term, index: logId.index + position }, timeMs, request),
    );
  }

  #given(logId: LogId, timeMs: number, payload: Uint8Array): Entry {
    const wrapped = unwrap(payload);
    if (wrapped.type === 'registration') {
      const { ttlMs } = wrapped;
      this.#sessions.set(logId.index, { ttlMs, usedMs: timeMs, acknowledgedUpTo: 0, applied: new Set() });
      return blankEntry(logId, timeMs);
    }
    if (wrapped.type === 'close') {
      this.#sessions.delete(wrapped.sessionId);
      return blankEntry(logId, timeMs);
    }
    if (wrapped.type === 'plain') {
      return normalEntry(logId, timeMs, wrapped.request);
    }
    if (wrapped.type !== 'in-session') {
      return blankEntry(logId, timeMs);
    }
    const { sessionId, number, acknowledgedUpTo, request } = wrapped;
    const session = this.#sessions.get(sessionId);
    if (session === undefined || timeMs > session.usedMs + session.ttlMs) {
      this.situations.count('request of an expired session committed', session !== undefined);
      return blankEntry(logId, timeMs);
    }
    const isNew = number > session.acknowledgedUpTo && !session.applied.has(number);
    this.situations.count('request of a session committed again', session.applied.has(number));
    session.usedMs = timeMs;
    session.acknowledgedUpTo = Math.max(session.acknowledgedUpTo, acknowledgedUpTo);
    session.applied.add(number);
    return isNew ? normalEntry(logId, timeMs, request) : blankEntry(logId, timeMs);
  }
}
