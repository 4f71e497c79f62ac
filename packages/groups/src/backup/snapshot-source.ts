/** Serves the snapshots of groups to a backup. The leader of a group opens one, and keeps it open between two parts. */

import { ConsensusError, CorruptionError, SnapshotError } from 'zlayer-consensus';
import { type Clock, IN_PLACE_FORMAT, type SnapshotReader } from 'zlayer-consensus/ports';
import { abortable, crcOf, type Deadline, schema as is, type TimeLimit } from 'zlayer-consensus/toolkit';
import type { Catalogue } from '../catalogue.ts';
import { listedIndex } from '../catalogue-state.ts';
import { type GroupName, noGroupError } from '../names.ts';
import type { Replica, StateCopy } from '../replicas/replica.ts';
import type { Maintenance, Router } from '../router.ts';
import {
  type ArgumentsOf,
  PART_BYTES,
  type ReadPart,
  type ResultOf,
  type SnapshotCursor,
  type SnapshotInfo,
  snapshotInfo,
  TRANSFER_IDLE_MS,
} from './protocol.ts';

export const READ_SNAPSHOT = 'read-snapshot';

/** A build in progress may have begun before the read, and a snapshot from a leader may take precedence over the next. */
const BUILDS_MAX = 3;

const cursorBody = is.object<SnapshotCursor>({ snapshotId: is.nullable(is.string), offset: is.counter });
const partBody = is.nullable(is.object<ReadPart>({ snapshot: snapshotInfo, bytes: is.bytes }));

const PAGE_NAMES = 1000;

/** Reads the names of the groups that were listed after an index of the catalogue. */
export async function readNames(
  catalogue: Catalogue,
  { after }: ArgumentsOf<'read-names'>,
  deadline: Deadline,
): ResultOf<'read-names'> {
  await catalogue.sync(deadline);
  const names: GroupName[] = [];
  for (const record of catalogue.state.groups.values()) {
    const index = listedIndex(record);
    if (index > after && names.push({ kind: record.kind, key: record.key }) === PAGE_NAMES) {
      return { names, next: index };
    }
  }
  return { names, next: null };
}

/** Reads a part of a group's snapshot from its leader. */
export async function readSnapshot(
  { catalogue, router }: { readonly catalogue: Catalogue; readonly router: Router },
  { snapshotId, offset, ...name }: ArgumentsOf<'read-snapshot'>,
  deadline: Deadline,
): ResultOf<'read-snapshot'> {
  await catalogue.sync(deadline);
  const record = catalogue.find(name);
  if (record === undefined) {
    throw noGroupError(name);
  }
  try {
    const body = is.encodeBody(cursorBody, { snapshotId, offset });
    return is.decodeBody(partBody, await router.maintain(record, READ_SNAPSHOT, body, deadline));
  } catch (error) {
    // Another group may have taken the name.
    if (ConsensusError.is(error) && error.code === 'NO_GROUP') {
      return null;
    }
    throw error;
  }
}

/** Holds the snapshot open, and keeps its replica awake, until it has ended or `return` is called. */
type Parts = AsyncGenerator<ReadPart, ReadPart | null>;

export class SnapshotSource {
  readonly #clock: Clock;
  /** The transfers that wait for the next call, by the ID of their snapshot. */
  readonly #waiting = new Map<string, { readonly parts: Parts; readonly offset: number; readonly sinceMs: number }>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** The maintenance method `READ_SNAPSHOT`. A part can be read only once. */
  readonly serve: Maintenance = async (leader, body, limit) => {
    const { snapshotId, offset } = is.decodeBody(cursorBody, body);
    const parts = snapshotId === null ? partsOf(leader, limit) : await this.#resume(snapshotId, offset);
    if (parts === null) {
      return is.encodeBody(partBody, null);
    }
    const { done, value: part } = await parts.next();
    if (done !== true) {
      this.#waiting.set(part.snapshot.id, { parts, offset: part.snapshot.sizeBytes, sinceMs: this.#clock.nowMs() });
    }
    return is.encodeBody(partBody, part);
  };

  /** Closes the snapshots whose next part has not been requested for `idleMs`. */
  async closeIdle(idleMs: number = TRANSFER_IDLE_MS): Promise<void> {
    for (const [id, { parts, sinceMs }] of this.#waiting) {
      if (this.#clock.nowMs() - sinceMs >= idleMs) {
        this.#waiting.delete(id);
        await parts.return(null);
      }
    }
  }

  async #resume(snapshotId: string, offset: number): Promise<Parts | null> {
    const waiting = this.#waiting.get(snapshotId);
    this.#waiting.delete(snapshotId);
    if (waiting?.offset === offset) {
      return waiting.parts;
    }
    await waiting?.parts.return(null);
    return null;
  }
}

/** Yields the full parts of a snapshot with every write that was acknowledged before the call, and returns the last. */
async function* partsOf(leader: Replica, limit: TimeLimit): Parts {
  await leader.node.ensureLinearizable(limit);
  leader.assertNotSealed();
  const { random } = leader.handle.env;
  const { applied, codecId, chunks, close } = await (leader.copyState?.() ?? openStored(leader, limit));
  const { lastApplied: lastLogId, lastTimeMs } = applied;
  let snapshot: SnapshotInfo = { id: random.uniqueId(), codecId, lastLogId, lastTimeMs, sizeBytes: 0, checksum: 0 };
  const toPart = (bytes: Uint8Array): ReadPart => {
    const { sizeBytes, checksum } = snapshot;
    snapshot = { ...snapshot, sizeBytes: sizeBytes + bytes.byteLength, checksum: crcOf([bytes], checksum) };
    return { snapshot, bytes };
  };
  leader.retain();
  try {
    let rest = Buffer.alloc(0);
    for await (const chunk of chunks()) {
      for (rest = Buffer.concat([rest, chunk]); rest.byteLength >= PART_BYTES; rest = rest.subarray(PART_BYTES)) {
        yield toPart(rest.subarray(0, PART_BYTES));
      }
    }
    return toPart(rest);
  } finally {
    leader.release(true);
    await close();
  }
}

/** Opens a stored snapshot of at least the applied state, and builds one if necessary. */
async function openStored({ handle }: Replica, { signal }: TimeLimit): Promise<StateCopy> {
  const { index } = handle.appliedLogId;
  for (let buildCount = 0; ; buildCount += 1) {
    handle.assertRunning();
    const reader = await handle.openSnapshot();
    const isInPlace = reader?.snapshot.codecId.endsWith(IN_PLACE_FORMAT) === true;
    if (reader !== null && !isInPlace && reader.snapshot.meta.lastLogId.index >= index) {
      const { codecId, meta } = reader.snapshot;
      const applied = { ...meta, lastApplied: meta.lastLogId };
      return { applied, codecId, chunks: () => verifiedChunks(reader), close: () => reader.close() };
    }
    await reader?.close();
    if (isInPlace || buildCount === BUILDS_MAX) {
      const problem = isInPlace
        ? 'its snapshots do not contain its data'
        : "it cannot build one now; see the host's log";
      throw new SnapshotError(`the replica on host ${handle.env.nodeId} has no snapshot: ${problem}`);
    }
    await abortable(handle.rebuildSnapshot(), signal);
  }
}

async function* verifiedChunks(reader: SnapshotReader): AsyncGenerator<Uint8Array, void> {
  let checksum = 0;
  for await (const chunk of reader.chunks(0)) {
    checksum = crcOf([chunk], checksum);
    yield chunk;
  }
  if (checksum !== reader.snapshot.checksum) {
    throw new CorruptionError(`the stored snapshot ${reader.snapshot.meta.id} does not match its checksum`);
  }
}
