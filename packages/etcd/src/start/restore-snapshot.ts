/** Creates the data directory of a new cluster from a file that `etcdctl snapshot save` has written. */
import { createHash } from 'node:crypto';
import { type FileHandle, open } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import type { ConsensusNode, Logger } from 'zlayer-consensus';
import { handleOf } from 'zlayer-consensus/extension';
import { checkOptions, fillDirectory, markAsRestored, recoveryIndex, required, STRING } from 'zlayer-consensus/toolkit';
import {
  diskStateMachine,
  type ImportedKey,
  type Request,
  type Response,
  rejectionError,
  type SingleRequest,
} from 'zlayer-coordination/store';
import { readAuth } from '../snapshot/auth-buckets.ts';
import { BoltReader, corrupt } from '../snapshot/bolt-reader.ts';
import type { LeaseGrantMessage } from '../wire/messages.ts';
import { ETCD_OPTIONS, type EtcdOptions } from '../wire/options.ts';
import { decodeMessage } from '../wire/schema.ts';
import { dataDirOf, resolveOptions } from './resolve-options.ts';
import { startMemberNode } from './start-member-node.ts';

/** Options of `restoreSnapshot`. Start the member with the same `name`, `dataDir` and `initialClusterToken`. */
export interface RestoreOptions
  extends Pick<EtcdOptions, 'name' | 'dataDir' | 'initialClusterToken' | 'allowUnlocked'> {
  /** The path of the snapshot. */
  readonly file: string;
}

/** The result of `restoreSnapshot`. */
export interface RestoreReport {
  readonly keyCount: number;
  readonly leaseCount: number;
  /** The revision of the new cluster: the wall clock in microseconds. All earlier revisions are compacted. */
  readonly revision: number;
}

/** The length of a row's key in etcd's `key` bucket: revision, `_` and sub-revision. A deletion has one more byte. */
const REVISION_BYTES = 17;
const HASH_BYTES = 32;
/** The maximum number of rows and bytes that the import puts into one log entry. */
const ENTRY_MAX = { rows: 1000, bytes: 512 * 1024 };

/**
 * Restores a snapshot of etcd or of `zlayer-etcd` as a cluster with one member. Keys keep their revisions, versions and
 * leases, and every lease starts its TTL again. Users and roles are restored, and so is whether authentication is
 * enabled. History, alarms and members are not restored.
 * @returns What was restored. No member starts on the data directory until the restore is complete.
 * @throws StorageError if the data directory is in use, or contains anything but `lost+found`, or the file's format is
 * newer
 * @throws CorruptionError if the file is damaged or is not a snapshot
 * @throws CoordinationError `KEY_TOO_LONG` if a key exceeds the limit of this package
 */
export async function restoreSnapshot(given: RestoreOptions): Promise<RestoreReport> {
  const { name, dataDir: path, initialClusterToken, allowUnlocked } = ETCD_OPTIONS;
  checkOptions('restoreSnapshot', given, {
    file: required(STRING),
    name,
    dataDir: path,
    initialClusterToken,
    allowUnlocked,
  });
  const { file, ...options } = given;
  const dataDir = resolve(dataDirOf(options));
  const handle = await open(file);
  try {
    const bolt = new BoltReader(handle.fd, await verifiedBytes(handle));
    if (!bolt.hasBucket('key')) {
      throw corrupt('it has no bucket for keys');
    }
    const build = async (staging: string): Promise<RestoreReport> => {
      const node = await startBareNode({ ...options, dataDir: staging });
      const report = await importAll(node, bolt).finally(() => node.shutdown());
      const { identity, status } = handleOf(node);
      await markAsRestored(staging, identity, status.last.index);
      return report;
    };
    const names = ['state', 'snapshots', 'log', 'begun.json'];
    return await fillDirectory(dataDir, names, build, { allowUnlocked: options.allowUnlocked });
  } finally {
    await handle.close();
  }
}

/** Starts a node that serves no clients and expires no leases, however long the import takes. */
function startBareNode(options: EtcdOptions & { readonly dataDir: string }): Promise<ConsensusNode<Request, Response>> {
  const { dataDir, allowUnlocked } = options;
  const resolved = resolveOptions({ ...options, listenPeerUrls: ['http://127.0.0.1:0'] });
  const stateMachine = diskStateMachine({ directory: join(dataDir, 'state'), allowUnlocked });
  // No logging is needed, because a failure of the node also rejects the proposal in flight.
  const ignore = (): void => undefined;
  const logger: Logger = { debug: ignore, info: ignore, warn: ignore, error: ignore };
  return startMemberNode(resolved, { stateMachine, logger });
}

/** Verifies the SHA-256 at the end of the file, and returns the size of the database before it. */
async function verifiedBytes(handle: FileHandle): Promise<number> {
  const bytes = (await handle.stat()).size - HASH_BYTES;
  if (bytes <= 0 || bytes % 512 !== 0) {
    throw corrupt('it does not end with a checksum; create it with etcdctl snapshot save');
  }
  const hash = createHash('sha256');
  for await (const chunk of handle.createReadStream({ start: 0, end: bytes - 1, autoClose: false })) {
    hash.update(chunk);
  }
  const { buffer } = await handle.read(Buffer.alloc(HASH_BYTES), 0, HASH_BYTES, bytes);
  if (!hash.digest().equals(buffer)) {
    throw corrupt('its checksum does not match');
  }
  return bytes;
}

async function importAll(node: ConsensusNode<Request, Response>, bolt: BoltReader): Promise<RestoreReport> {
  const propose = async (requests: readonly SingleRequest[]): Promise<void> => {
    const response = await node.propose({ type: 'batch', requests });
    for (const each of response.type === 'batch' ? response.responses : [response]) {
      if (each.type === 'rejected') {
        throw rejectionError(each);
      }
    }
  };
  await propose([{ type: 'setting', name: 'auth', version: 0, value: readAuth(bolt) }]);
  // Safe: this is the type of the message.
  const leases = Array.from(
    bolt.rows('lease'),
    ([, value]) => decodeMessage('StoredLease', value) as LeaseGrantMessage,
  );
  const leaseIds = new Set(leases.map(({ ID }) => ID));
  for (const part of inEntries(leases, () => 0)) {
    await propose(part.map(({ ID, TTL }) => ({ type: 'grant', lease: ID, ttlMs: Math.max(1, Number(TTL)) * 1000 })));
  }
  const { positions, lastRevision } = findCurrentVersions(bolt);
  const revision = recoveryIndex({ lastIndex: lastRevision, remedy: 'correct the clock' });
  const sizeOf = ({ key, value }: ImportedKey): number => key.byteLength + value.byteLength;
  for (const keys of inEntries(keysAt(bolt, positions, leaseIds), sizeOf)) {
    await propose([{ type: 'import', revision, keys }]);
  }
  return { keyCount: positions.size, leaseCount: leases.length, revision };
}

/**
 * Finds the last put of each existing key. Returns the row numbers of these puts in the `key` bucket, and the
 * snapshot's revision.
 */
function findCurrentVersions(bolt: BoltReader): {
  readonly positions: ReadonlySet<number>;
  readonly lastRevision: number;
} {
  const current = new Map<string, number>();
  // Start from the compaction revision, because a compaction can remove the latest revision from the `key` bucket.
  const [, compacted] = [...bolt.rows('meta')].find(([name]) => name.toString() === 'scheduledCompactRev') ?? [];
  let lastRevision = Number(compacted?.readBigUInt64BE(0) ?? 1);
  let position = 0;
  for (const [revision, value] of bolt.rows('key')) {
    const key = keyValueOf(value).key.toString('latin1');
    if (revision.byteLength === REVISION_BYTES) {
      current.set(key, position);
    } else {
      current.delete(key);
    }
    lastRevision = Math.max(lastRevision, Number(revision.readBigUInt64BE(0)));
    position += 1;
  }
  return { positions: new Set(current.values()), lastRevision };
}

function* keysAt(
  bolt: BoltReader,
  positions: ReadonlySet<number>,
  leaseIds: ReadonlySet<bigint>,
): Generator<ImportedKey> {
  let position = 0;
  for (const [revision, bytes] of bolt.rows('key')) {
    if (positions.has(position)) {
      const { key, value, createRevision, modRevision, version, lease } = keyValueOf(bytes);
      yield {
        key,
        value,
        createRevision: Number(createRevision),
        modRevision: Number(modRevision),
        subRevision: Number(revision.readBigUInt64BE(9)),
        version: Number(version),
        // Like etcd, keep a key whose lease is missing.
        lease: leaseIds.has(lease) ? lease : 0n,
      };
    }
    position += 1;
  }
}

type StoredKeyValue = Record<'key' | 'value', Buffer> &
  Record<'createRevision' | 'modRevision' | 'version' | 'lease', bigint>;

function keyValueOf(bytes: Buffer): StoredKeyValue {
  // Safe: this is the type of the message.
  return decodeMessage('KeyValue', bytes) as StoredKeyValue;
}

/** Groups rows into log entries. Without any rows, it yields one empty group. */
function* inEntries<Row>(rows: Iterable<Row>, sizeOf: (row: Row) => number): Generator<readonly Row[]> {
  let entry: Row[] = [];
  let bytes = 0;
  for (const row of rows) {
    const wouldBeTooLarge = entry.length > 0 && bytes + sizeOf(row) > ENTRY_MAX.bytes;
    if (entry.length === ENTRY_MAX.rows || wouldBeTooLarge) {
      yield entry;
      entry = [];
      bytes = 0;
    }
    entry.push(row);
    bytes += sizeOf(row);
  }
  yield entry;
}
