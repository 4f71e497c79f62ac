/**
 * Derives from the committed log which session requests must be applied (thesis §6.3). It is independent of the
 * library's implementation, and discards only what the thesis allows.
 */
import { isWrapped, unwrap } from '../../../packages/consensus/src/codec/session-bytes.ts';
import { blankEntry, type Entry, normalEntry } from '../../../packages/consensus/src/core/entry.ts';

interface KnownSession {
  readonly ttlMs: number;
  usedMs: number;
  acknowledgedUpTo: number;
  readonly applied: Set<number>;
}

export class SessionModel {
  readonly #sessions = new Map<number, KnownSession>();

  /** Returns the next committed entry as the state machine must receive it. */
  given(entry: Entry): Entry {
    const { logId, timeMs, kind, payload } = entry;
    if (kind !== 'normal' || !isWrapped(payload)) {
      return entry;
    }
    const wrapped = unwrap(payload);
    if (wrapped.type === 'registration') {
      const { ttlMs } = wrapped;
      this.#sessions.set(logId.index, { ttlMs, usedMs: timeMs, acknowledgedUpTo: 0, applied: new Set() });
      return blankEntry(logId, timeMs);
    }
    if (wrapped.type === 'activation' || wrapped.type === 'recovery') {
      return blankEntry(logId, timeMs);
    }
    if (wrapped.type === 'plain') {
      return normalEntry(logId, timeMs, wrapped.request);
    }
    const { sessionId, number, acknowledgedUpTo, request } = wrapped;
    const session = this.#sessions.get(sessionId);
    if (session === undefined || timeMs > session.usedMs + session.ttlMs) {
      return blankEntry(logId, timeMs);
    }
    const isNew = number > session.acknowledgedUpTo && !session.applied.has(number);
    session.usedMs = timeMs;
    session.acknowledgedUpTo = Math.max(session.acknowledgedUpTo, acknowledgedUpTo);
    session.applied.add(number);
    return isNew ? normalEntry(logId, timeMs, request) : blankEntry(logId, timeMs);
  }
}
