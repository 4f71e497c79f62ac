/**
 * The session table as small records: what a state on the disk stores in the transaction that changes it, and what
 * snapshots of others begin with.
 *
 * ```text
 *   "17"    ttl in ms : u64 | used, ms : u64 | answered up to : u64       the session that entry 17 registered
 *   "17/4"  the answer to its request 4
 *   "skipped"   see `SkippedEntries`
 *   "version"   see `RequestVersion`
 * ```
 */

import { CorruptionError } from '../base/errors.ts';
import { ByteReader, ByteWriter } from '../codec/bytes.ts';
import type { Codec } from '../ports/codec.ts';
import type { StateRecord } from '../ports/state-machine.ts';
import { isVersionRecord } from './request-version.ts';
import { UNACKNOWLEDGED_MAX } from './session-bytes.ts';
import { decodeAnswer, encodeAnswer } from './session-responses.ts';
import { newSession, type SessionState, type SessionTable } from './session-table.ts';
import { isSkippedRecord } from './skipped-entries.ts';

type AnyCodec = Codec<unknown, unknown>;

/** All that is known of a session, the same on every node. */
export function* recordsOf(codec: AnyCodec, session: SessionState): Generator<StateRecord, void> {
  yield [`${session.id}`, headOf(session)];
  for (const [number, answer] of session.answers) {
    yield [`${session.id}/${number}`, encodeAnswer(codec, answer)];
  }
}

/** What was changed since the last call; `null` for what is gone. */
export function* changedRecords(codec: AnyCodec, table: SessionTable): Generator<StateRecord, void> {
  for (const [session, numbers] of table.takeChanges()) {
    const isKnown = table.get(session.id) === session;
    yield [`${session.id}`, isKnown ? headOf(session) : null];
    for (const number of numbers) {
      const isKept = isKnown && session.answers.has(number);
      yield [`${session.id}/${number}`, isKept ? encodeAnswer(codec, session.answers.get(number)) : null];
    }
  }
  for (const record of [table.skipped.takeChange(), table.version.takeChange()]) {
    if (record !== null) {
      yield record;
    }
  }
}

/**
 * The sessions in the order in which they were registered, from their records in any order.
 * @throws CorruptionError
 */
export function sessionsIn(codec: AnyCodec, records: Iterable<StateRecord>): readonly SessionState[] {
  const sessions = new Map<number, SessionState>();
  const answers: [id: number, number: number, bytes: Uint8Array][] = [];
  for (const record of records) {
    if (isSkippedRecord(record) || isVersionRecord(record)) {
      continue;
    }
    const [name, bytes] = record;
    const [id = 0, number] = name.split('/').map(Number);
    if (bytes !== null && number !== undefined) {
      answers.push([id, number, bytes]);
    } else if (bytes !== null) {
      sessions.set(id, sessionIn(id, bytes));
    }
  }
  for (const [id, number, bytes] of answers.sort(([, a], [, b]) => a - b)) {
    const session = sessions.get(id);
    if (session === undefined) {
      throw new CorruptionError(`the client sessions are damaged: there is an answer, but no session ${id}`);
    }
    const distance = number - session.answers.acknowledgedUpTo;
    if (!(distance > 0 && distance <= UNACKNOWLEDGED_MAX)) {
      throw new CorruptionError(`client session ${id} is damaged: it can have no answer ${number}`);
    }
    session.answers.set(number, decodeAnswer(codec, bytes));
  }
  return [...sessions.values()].sort((a, b) => a.id - b.id);
}

function headOf({ ttlMs, usedMs, answers }: SessionState): Uint8Array {
  const writer = new ByteWriter(24);
  writer.counter(ttlMs);
  writer.counter(usedMs);
  writer.counter(answers.acknowledgedUpTo);
  return writer.finish();
}

function sessionIn(id: number, bytes: Uint8Array): SessionState {
  const reader = new ByteReader(
    bytes,
    (problem, cause) => new CorruptionError(`client session ${id} is damaged: ${problem}`, cause),
  );
  const [ttlMs, usedMs, acknowledgedUpTo] = [reader.counter(), reader.counter(), reader.counter()];
  reader.end();
  return newSession({ id, ttlMs, usedMs, acknowledgedUpTo });
}
