/** `etcdserverpb.Maintenance`: status, hashes, snapshots and leadership transfer. */

import { createHash } from 'node:crypto';
import type { Service } from '../grpc/grpc-server.ts';
import { StatusError, status } from '../grpc/status.ts';
import { revisionOf } from '../member/kv/convert.ts';
import { hashKeys } from '../member/kv/scan-keys.ts';
import type { Member } from '../member/member.ts';
import { findMember, listedIdOf } from '../member/member-list.ts';
import { etcdDatabase } from '../snapshot/etcd-database.ts';
import { nextTurn } from '../system/timers.ts';
import { API_VERSION } from '../wire/version.ts';
import { stream, unary } from './methods.ts';

interface AlarmMessage {
  readonly action: number;
  readonly memberID: bigint;
  readonly alarm: number;
}

const [ACTIVATE, DEACTIVATE] = [1, 2];
const [NONE, NOSPACE] = [0, 1];

export function maintenanceService(member: Member): Service {
  const hash = async (atRevision: number) => {
    const { newest, oldest } = member.state.revisions;
    const revision = atRevision === 0 ? newest : atRevision;
    const compactRevision = oldest;
    return { hash: await hashKeys(member.state, revision), hashRevision: revision, compactRevision };
  };
  return {
    Alarm: unary(async (message: AlarmMessage) => {
      const ids = await changeAlarms(member, message);
      return { header: member.header(), alarms: ids.map((memberID) => ({ memberID, alarm: NOSPACE })) };
    }),
    // The files never shrink, but the pages of compacted history become free and are reused.
    Defragment: unary(async () => {
      await member.space.reclaim();
      return { header: member.header() };
    }),
    Hash: unary(async () => ({ header: member.header(), ...(await hash(0)) })),
    HashKV: unary(async ({ revision }: { readonly revision: bigint }) => {
      const hashes = await hash(revisionOf(revision));
      return { header: member.header(), ...hashes };
    }),
    Snapshot: stream(() => snapshot(member)),
    MoveLeader: unary(async ({ targetID }: { readonly targetID: bigint }) => {
      if (!member.node.isLeader()) {
        throw new StatusError(status.FAILED_PRECONDITION, 'etcdserver: not leader');
      }
      const { node, isLearner } = findMember(member.members(), targetID);
      if (node === null || isLearner) {
        throw new StatusError(status.FAILED_PRECONDITION, 'etcdserver: bad leader transferee');
      }
      await member.node.transferLeadership(node.id);
      return { header: member.header() };
    }),
    Status: unary(async () => {
      const { currentLeader, committed, currentTerm, lastApplied } = member.metrics();
      const dbSize = await member.space.database.fileBytes();
      const alarms = member.setting('alarms').map((id) => `memberID:${id} alarm:NOSPACE `);
      return {
        header: member.header(),
        version: API_VERSION,
        storageVersion: API_VERSION,
        dbSize,
        dbSizeInUse: member.space.usedBytes,
        dbSizeQuota: member.space.database.quotaBytes ?? 0,
        leader: currentLeader === null ? 0 : listedIdOf(member.members(), currentLeader),
        raftIndex: committed.index,
        raftTerm: currentTerm,
        raftAppliedIndex: lastApplied.index,
        errors: currentLeader === null ? ['etcdserver: no leader', ...alarms] : alarms,
        isLearner: member.isLearner,
      };
    }),
  };
}

/** Returns the IDs of the members whose alarm was listed, raised or disarmed. */
async function changeAlarms(member: Member, { action, memberID, alarm }: AlarmMessage): Promise<readonly bigint[]> {
  if (action === ACTIVATE && alarm > NOSPACE) {
    throw new StatusError(status.UNIMPLEMENTED, 'only the NOSPACE alarm is supported');
  }
  if (action === ACTIVATE || action === DEACTIVATE) {
    if (alarm !== NOSPACE) {
      return [];
    }
    const isRaised = action === ACTIVATE;
    const wasRaised = await member.space.setAlarm(memberID, isRaised);
    return wasRaised || isRaised ? [memberID] : [];
  }
  const ids = await member.read('linearizable', () => member.setting('alarms'));
  return alarm === NONE || alarm === NOSPACE ? ids : [];
}

/** Streams a database that etcd can restore, followed by its SHA-256, which `etcdctl` appends to the file. */
async function* snapshot(member: Member): AsyncGenerator<object, void, undefined> {
  await member.read('linearizable', () => null);
  const { bytes, chunks } = await etcdDatabase(member.state, member.setting('auth'));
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
