/**
 * The stored form of the session table, as named records:
 *
 * ```text
 *   "17"        the session that entry 17 registered: owner : u32 | ttl, ms : u64 | last used, ms : u64 |
 *               acknowledged up to : u64
 *   "17/4"      the cached response to its request 4
 *   "version"   the active request version : u32
 *   "cluster"   the cluster version : u32
 *   "migration" the last failed migration: version : u32 | term : u64 | message
 *   "failed"    the checksum of the indexes of failed requests : u32
 * ```
 *
 * A state machine that implements `records` stores them in the same transaction as the entries that change them. For
 * other state machines, they are prepended to each snapshot, unless there are none:
 *
 * ```text
 *   snapshot = block* | 0 : u32 | the state machine's snapshot
 *   block    = length : u32 | checksummed records, each as name and bytes
 * ```
 */

import { crcOf } from '../../base/crc.ts';
import { CorruptionError } from '../../base/errors.ts';
import type { Codec } from '../../base/ports/codec.ts';
import type { AppliedState, ContentChecksum, StateRecord, StateSnapshot } from '../../base/ports/state-machine.ts';
import { ByteReader, ByteWriter } from '../../codec/bytes.ts';
import { beginChecksummed, finishChecksummed, hex } from '../../codec/checksummed-bytes.ts';
import { UNACKNOWLEDGED_MAX } from '../../codec/session-bytes.ts';
import { LENGTH_BYTES, SESSIONS_FORMAT } from '../../codec/snapshot-records.ts';
import { decodeCachedResponse, encodeCachedResponse } from './session-responses.ts';
import { newSession, type SessionState, type SessionTable } from './session-table.ts';

type AnyCodec = Codec<unknown, unknown>;

/** Yields all records of a session. They are identical on every node. */
function* recordsOf(codec: AnyCodec, session: SessionState): Generator<StateRecord, void> {
  yield [`${session.id}`, encodeSession(session)];
  for (const [number, cached] of session.responses) {
    yield [`${session.id}/${number}`, encodeCachedResponse(codec, cached)];
  }
}

/** Yields the records that changed since the last call. A `null` value marks a deleted record. */
export function* changedRecords(codec: AnyCodec, table: SessionTable): Generator<StateRecord, void> {
  for (const [session, numbers] of table.takeChanges()) {
    const stillExists = table.get(session.id) === session;
    yield [`${session.id}`, stillExists ? encodeSession(session) : null];
    for (const number of numbers) {
      const isKept = stillExists && session.responses.has(number);
      yield [`${session.id}/${number}`, isKept ? encodeCachedResponse(codec, session.responses.get(number)) : null];
    }
  }
  yield* table.takeOtherChanges();
}

/**
 * Decodes the sessions from records in any order, and returns them in order of registration.
 * @throws CorruptionError
 */
export function sessionsIn(codec: AnyCodec, records: Iterable<StateRecord>): readonly SessionState[] {
  const sessions = new Map<number, SessionState>();
  const responses: [id: number, number: number, bytes: Uint8Array][] = [];
  for (const [name, bytes] of records) {
    // "17" is a session and "17/4" a response. Any other name, such as "version", gives an `id` of NaN.
    const [id = 0, number] = name.split('/').map(Number);
    const isOfSession = !Number.isNaN(id);
    if (!isOfSession || bytes === null) {
      continue;
    }
    if (number !== undefined) {
      responses.push([id, number, bytes]);
    } else {
      sessions.set(id, decodeSession(id, bytes));
    }
  }
  responses.sort(([, numberA], [, numberB]) => numberA - numberB);
  for (const [id, number, bytes] of responses) {
    const session = sessions.get(id);
    if (session === undefined) {
      throw new CorruptionError(`the client sessions are corrupt: found a response for unknown session ${id}`);
    }
    const distance = number - session.responses.acknowledgedUpTo;
    const isInWindow = distance > 0 && distance <= UNACKNOWLEDGED_MAX;
    if (!isInWindow) {
      throw new CorruptionError(`client session ${id} is corrupt: response ${number} is outside its window`);
    }
    session.responses.set(number, decodeCachedResponse(codec, bytes));
  }
  return [...sessions.values()].sort((a, b) => a.id - b.id);
}

function encodeSession({ owner, ttlMs, usedMs, responses }: SessionState): Uint8Array {
  const writer = new ByteWriter(28);
  writer.u32(owner);
  writer.counter(ttlMs);
  writer.counter(usedMs);
  writer.counter(responses.acknowledgedUpTo);
  return writer.finish();
}

function decodeSession(id: number, bytes: Uint8Array): SessionState {
  const reader = new ByteReader(
    bytes,
    (problem, cause) => new CorruptionError(`client session ${id} is corrupt: ${problem}`, cause),
  );
  const owner = reader.u32();
  const ttlMs = reader.counter();
  const usedMs = reader.counter();
  const acknowledgedUpTo = reader.counter();
  reader.end();
  return newSession({ id, owner, ttlMs, usedMs, acknowledgedUpTo });
}

const BLOCK_BYTES = 64 * 1024;

export function formatWithSessions(codecId: string): string {
  return `${SESSIONS_FORMAT}${codecId}`;
}

/**
 * Returns a checksum of the table. It does not cover the cached responses, because a release may reword an error or
 * extend a response without changing the state.
 */
export function checksumOfSessions({ sessions, others }: CapturedSessions): number {
  const writer = new ByteWriter();
  for (const record of others) {
    writeRecord(writer, record);
  }
  for (const session of sessions) {
    writer.counter(session.id);
    writer.bytes(encodeSession(session));
    writer.counter(session.responses.newest);
  }
  return crcOf([writer.finish()]);
}

export function checksumWithSessions({ method, value }: ContentChecksum, sessionsCrc: number): ContentChecksum {
  return { method, value: `${value} ${hex(sessionsCrc)}` };
}

/** A copy of the session table, taken at the same index as the state. */
export interface CapturedSessions {
  readonly sessions: readonly SessionState[];
  /** The records that are not sessions: the versions, the failed migration and the checksum of failed requests. */
  readonly others: readonly StateRecord[];
}

/** A snapshot of the state machine, with its position and the session table. */
export class AppliedSnapshot implements StateSnapshot {
  readonly applied: AppliedState;
  readonly codecId: string;
  readonly stateBytes: number | undefined;
  readonly #inner: StateSnapshot;
  readonly #sessions: readonly SessionState[];
  readonly #others: readonly StateRecord[];
  readonly #codec: Codec<unknown, unknown>;
  /** False if the table is empty, or is part of the state machine's own snapshot. */
  readonly #hasSessions: boolean;

  constructor(
    applied: AppliedState,
    inner: StateSnapshot,
    { sessions, others }: CapturedSessions,
    codec: Codec<unknown, unknown>,
  ) {
    const isEmpty = sessions.length === 0 && others.length === 0;
    this.applied = applied;
    this.codecId = isEmpty ? inner.codecId : formatWithSessions(inner.codecId);
    this.#hasSessions = !isEmpty;
    this.stateBytes = inner.stateBytes;
    this.#inner = inner;
    this.#sessions = sessions;
    this.#others = others;
    this.#codec = codec;
  }

  get pauseReason(): string | undefined {
    return this.#inner.pauseReason;
  }

  chunks(): AsyncIterable<Uint8Array> {
    return this.#hasSessions ? this.#chunksWithSessions() : this.#inner.chunks();
  }

  async *#chunksWithSessions(): AsyncGenerator<Uint8Array, void> {
    let block = beginChecksummed('client sessions');
    for (const record of this.#others) {
      writeRecord(block, record);
    }
    for (const session of this.#sessions) {
      for (const record of recordsOf(this.#codec, session)) {
        writeRecord(block, record);
      }
      if (block.length >= BLOCK_BYTES) {
        yield* this.#encodeBlock(block);
        block = beginChecksummed('client sessions');
      }
    }
    yield* this.#encodeBlock(block);
    // A length of 0 ends the blocks.
    yield new Uint8Array(LENGTH_BYTES);
    yield* this.#inner.chunks();
  }

  checksum(): ContentChecksum | null {
    const state = this.#inner.checksum?.() ?? null;
    if (state === null) {
      return null;
    }
    return checksumWithSessions(state, checksumOfSessions({ sessions: this.#sessions, others: this.#others }));
  }

  close(): Promise<void> {
    return this.#inner.close();
  }

  *#encodeBlock(block: ByteWriter): Generator<Uint8Array, void> {
    const bytes = finishChecksummed(block);
    const length = new ByteWriter(LENGTH_BYTES);
    length.u32(bytes.byteLength);
    yield length.finish();
    yield bytes;
  }
}

function writeRecord(block: ByteWriter, [name, bytes]: StateRecord): void {
  block.string(name);
  block.bytes(bytes ?? new Uint8Array(0));
}
