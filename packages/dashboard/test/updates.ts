/** Lines of the status stream. */
import type { ClusterStatus, MemberStatus, StatusUpdate } from 'zlayer-consensus/operations';

export type Member = Partial<MemberStatus> & { readonly code?: string };

function memberOf({ code, ...given }: Member, index: number): MemberStatus {
  return {
    id: index + 1,
    address: `n${index + 1}:1`,
    role: 'voter',
    lag: 0,
    contactAgeMs: 0,
    isReachable: true,
    isRecovering: false,
    isDrained: false,
    canStop: true,
    health: 'healthy',
    isReceivingSnapshot: false,
    snapshotProgress: null,
    connectionError: null,
    verdict: 'trusted',
    details: {
      libraryVersion: '1.0.0',
      maxRequestVersion: 1,
      reasons: code === undefined ? [] : [{ code, message: '' }],
      appliedIndex: 9,
      snapshotIndex: 0,
      freeDiskBytes: null,
      usedDiskBytes: null,
    },
    ...given,
  };
}

/** An update of node 2, whose leader is node 1. `given` overrides the leader's status. */
export function updateOf(members: readonly Member[], given: Partial<ClusterStatus> = {}): StatusUpdate {
  const common = {
    leader: { id: 1, address: 'n1:1' },
    term: 1,
    atMs: 100_000,
    app: null,
    health: { ready: true, reasons: [] },
  };
  const statusOf = (fields: object): ClusterStatus => ({ ...common, ...fields }) as unknown as ClusterStatus;
  const status = statusOf({ nodeId: 1, state: 'leader', faultTolerance: 1, members: members.map(memberOf), ...given });
  return {
    status: statusOf({ nodeId: 2, state: 'follower', faultTolerance: null, members: [] }),
    history: [],
    samples: [],
    leader: { status, history: [], samples: [], ageMs: 0 },
    leaderError: null,
    mayAct: false,
    role: 'admin',
    isTls: false,
  };
}
