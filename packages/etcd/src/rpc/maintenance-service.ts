/** `etcdserverpb.Maintenance`: how a member is, and what keeps it well. */

import { createHash } from 'node:crypto';
import { hashKeys } from '../kv/hash-keys.ts';
import { revisionOf } from '../kv/to-request.ts';
import { fileBytesIn } from '../member/file-bytes.ts';
import type { Member } from '../member/member.ts';
import { findMember, membersOf } from '../member/member-list.ts';
import { etcdDatabase } from '../snapshot/etcd-database.ts';
import { nextTurn } from '../system/timers.ts';
import { API_VERSION } from '../version.ts';
import type { Service } from './grpc-server.ts';
import { stream, unary } from './methods.ts';
import { StatusError } from './status.ts';
import { status } from './status-codes.ts';

const ACTIVATE = 1;

export function maintenanceService(member: Member, say: (line: string) => void): Service {
  const hash = async (atRevision: number) => {
    const { newest, oldest } = member.state.revisions;
    const revision = atRevision === 0 ? newest : atRevision;
    const compactRevision = oldest;
    return { hash: await hashKeys(member.state, revision), hashRevision: revision, compactRevision };
  };
  return {
    // There are none: a disk that is full refuses writes by itself, and takes them again by itself.
    Alarm: unary(({ action }: { readonly action: number }) => {
      if (action === ACTIVATE) {
        throw new StatusError(status.UNIMPLEMENTED, 'there are no alarms here, and writes go on');
      }
      return { header: member.header(), alarms: [] };
    }),
    // Its answer has no place for words, and an error would fail the jobs that operators have for etcd.
    Defragment: unary(() => {
      say('defragmenting does nothing here: what is free in the files is used again, and they never shrink');
      return { header: member.header() };
    }),
    Hash: unary(async () => ({ header: member.header(), ...(await hash(0)) })),
    HashKV: unary(async ({ revision }: { readonly revision: bigint }) => {
      const answer = await hash(revisionOf(revision));
      return { header: member.header(), ...answer };
    }),
    Snapshot: stream(() => snapshot(member)),
    MoveLeader: unary(async ({ targetID }: { readonly targetID: bigint }) => {
      if (!member.node.isLeader()) {
        throw new StatusError(status.FAILED_PRECONDITION, 'etcdserver: not leader');
      }
      const { ID, isLearner } = findMember(member.metrics(), targetID);
      if (isLearner) {
        throw new StatusError(status.FAILED_PRECONDITION, 'etcdserver: bad leader transferee');
      }
      await member.node.transferLeadership(Number(ID));
      return { header: member.header() };
    }),
    Status: unary(async () => {
      const metrics = member.metrics();
      const { currentLeader, committed, currentTerm, lastApplied, id } = metrics;
      const dbSize = await fileBytesIn(member.stateDirectory);
      return {
        header: member.header(),
        version: API_VERSION,
        storageVersion: API_VERSION,
        dbSize,
        dbSizeInUse: dbSize,
        leader: currentLeader ?? 0,
        raftIndex: committed.index,
        raftTerm: currentTerm,
        raftAppliedIndex: lastApplied.index,
        errors: currentLeader === null ? ['etcdserver: no leader'] : [],
        isLearner: membersOf(metrics).some((each) => each.ID === BigInt(id) && each.isLearner),
      };
    }),
  };
}

/** A database that etcd can restore, and its checksum, which `etcdctl` writes into the same file. */
async function* snapshot(member: Member): AsyncGenerator<object, void, undefined> {
  await member.read('linearizable', () => null);
  const { bytes, chunks } = await etcdDatabase(member.state);
  const hash = createHash('sha256');
  let remainingBytes = bytes;
  for (const blob of chunks) {
    hash.update(blob);
    remainingBytes -= blob.byteLength;
    yield { remainingBytes, blob, version: API_VERSION };
    await nextTurn();
  }
  yield { remainingBytes: 0, blob: hash.digest(), version: API_VERSION };
}
