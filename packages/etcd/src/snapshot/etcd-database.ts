/** The keys and leases of a revision as the database that etcd would have, compacted up to it. */
import type { CoordinationStateMachine } from 'zlayer-coordination';
import { pagesOfKeys } from '../kv/pages-of-keys.ts';
import { encodeMessage } from '../wire/schema.ts';
import { type BoltFile, type Bucket, boltFile } from './bolt-file.ts';

/** Where a key is in etcd: by the revision that changed it last, and its place among what that changed. */
interface Place {
  readonly key: Uint8Array;
  readonly modRevision: number;
  readonly valueBytes: number;
}

/** @throws CompactedError when a compaction overtakes it, also while the file is read */
export async function etcdDatabase(state: CoordinationStateMachine): Promise<BoltFile> {
  const revision = state.revisions.newest;
  const leases = [...state.leases()];
  const places: Place[] = [];
  for await (const keyValues of pagesOfKeys(state, revision)) {
    for (const keyValue of keyValues) {
      const { key, modRevision } = keyValue;
      places.push({ key, modRevision, valueBytes: encodeMessage('KeyValue', keyValue).byteLength });
    }
  }
  // Those of one revision stay in the order of their keys.
  places.sort((left, right) => left.modRevision - right.modRevision);
  const valueAt = (index: number): Uint8Array => {
    const { key = new Uint8Array(0) } = places[index] ?? {};
    const [keyValue = {}] = state.range({ type: 'range', key, revision }).keyValues;
    return encodeMessage('KeyValue', keyValue);
  };
  const compacted = revisionBytes(revision, 0);
  return boltFile([
    ...['alarm', 'auth', 'authRoles', 'authUsers', 'cluster'].map(emptyBucket),
    { name: 'key', entries: entriesOf(places), value: valueAt },
    bucketOf(
      'lease',
      leases.map(({ lease, ttlMs }) => {
        const value = encodeMessage('StoredLease', { ID: lease, TTL: Math.ceil(ttlMs / 1000) });
        return [leaseBytes(lease), value];
      }),
    ),
    ...['members', 'members_removed'].map(emptyBucket),
    bucketOf('meta', [
      [Buffer.from('finishedCompactRev'), compacted],
      [Buffer.from('scheduledCompactRev'), compacted],
    ]),
  ]);
}

function entriesOf(places: readonly Place[]): Bucket['entries'] {
  let sub = 0;
  return places.map(({ modRevision, valueBytes }, index) => {
    sub = places[index - 1]?.modRevision === modRevision ? sub + 1 : 0;
    return { key: revisionBytes(modRevision, sub), valueBytes };
  });
}

const emptyBucket = (name: string): Bucket => bucketOf(name, []);

function bucketOf(name: string, rows: readonly (readonly [Uint8Array, Uint8Array])[]): Bucket {
  return {
    name,
    entries: rows.map(([key, value]) => ({ key, valueBytes: value.byteLength })),
    value: (index) => rows[index]?.[1] ?? new Uint8Array(0),
  };
}

function revisionBytes(main: number, sub: number): Buffer {
  const bytes = Buffer.alloc(17, '_');
  bytes.writeBigUInt64BE(BigInt(main), 0);
  bytes.writeBigUInt64BE(BigInt(sub), 9);
  return bytes;
}

function leaseBytes(lease: bigint): Buffer {
  const bytes = Buffer.alloc(8);
  bytes.writeBigInt64BE(lease);
  return bytes;
}
