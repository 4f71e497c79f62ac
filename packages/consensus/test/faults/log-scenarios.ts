/** Disk faults that affect the log. */
import type { FaultCluster, FaultMember } from './fault-cluster.ts';
import { FaultDisk } from './fault-disk.ts';
import type { FaultScenario, FaultSeen } from './fault-scenario.ts';

const BOTH = ['leader', 'follower'] as const;

/** Longer than an election takes. */
const LONG_MS = 2000;

const NOTHING_SEEN: FaultSeen = {};

/** Proposes a write to trigger the fault, and waits for the reaction. */
async function triggerWithWrite(cluster: FaultCluster): Promise<FaultSeen> {
  cluster.propose(await cluster.elected());
  await cluster.time.advance(LONG_MS);
  return NOTHING_SEEN;
}

function failingCommit(code: 'EIO' | 'ENOSPC', text: string): FaultScenario {
  return {
    fault: `log: a commit fails, ${text}`,
    roles: BOTH,
    expected: 'stops',
    cause: new RegExp(`STORAGE .*${code}`),
    repair: 'restart',
    provoke: (cluster, victim) => {
      victim.disk.fail('commit', code);
      return triggerWithWrite(cluster);
    },
  };
}

/** Cuts the power, then restarts the node on the disk that `corrupt` returns. */
export async function restart(
  cluster: FaultCluster,
  victim: FaultMember,
  corrupt: (disk: FaultDisk) => FaultDisk | Promise<FaultDisk> = (disk) => disk,
): Promise<FaultSeen> {
  await cluster.powerFails(victim);
  const disk = await corrupt(victim.disk);
  const error: unknown = await cluster.start(victim.id, disk).then(
    () => null,
    (reason: unknown) => reason,
  );
  if (error !== null) {
    return { outcome: 'does not start', error };
  }
  await cluster.time.advance(LONG_MS);
  return { outcome: 'restarts' };
}

function corruptAtStart(fault: string, corrupt: (disk: FaultDisk) => Promise<void>): FaultScenario {
  return {
    fault: `${fault}, detected at the next start`,
    roles: BOTH,
    expected: 'does not start',
    cause: /CORRUPTION .*is corrupt or missing, and entry \d+ may be lost/,
    repair: 'replace',
    provoke: (cluster, victim) =>
      restart(cluster, victim, async (disk) => {
        await corrupt(disk);
        return disk;
      }),
  };
}

export const LOG_SCENARIOS: readonly FaultScenario[] = [
  failingCommit('EIO', 'EIO'),
  failingCommit('ENOSPC', 'the disk is full (ENOSPC)'),
  {
    fault: 'log: a commit hangs for longer than an election timeout',
    roles: BOTH,
    expected: { leader: 'steps down', follower: 'continues' },
    cause: null,
    repair: 'none',
    provoke: (cluster, victim) => {
      victim.disk.hang('commit');
      return triggerWithWrite(cluster);
    },
  },
  {
    fault: 'log: the commit of a vote fails',
    roles: ['follower'],
    expected: 'stops',
    cause: /STORAGE .*EIO/,
    repair: 'restart',
    provoke: async (cluster, victim) => {
      const leader = await cluster.elected();
      victim.disk.fail('commit', 'EIO');
      cluster.isolate(leader.id);
      await cluster.time.advance(LONG_MS);
      cluster.heal();
      return NOTHING_SEEN;
    },
  },
  {
    fault: 'log: the power fails during a commit',
    roles: BOTH,
    expected: 'restarts',
    cause: null,
    repair: 'none',
    repeats: 6,
    provoke: async (cluster, victim) => {
      victim.disk.hang('commit');
      cluster.propose(await cluster.elected());
      await cluster.time.advance(20);
      return await restart(cluster, victim);
    },
  },
  {
    fault: 'log: a bit of an entry flips, detected when it is read for a lagging follower',
    roles: ['leader'],
    config: { logCacheBytes: 1 },
    expected: 'stops',
    cause: /CORRUPTION .*\.log: entry \d+, at (or after )?byte \d+, is corrupt/,
    repair: 'replace',
    provoke: async (cluster, victim) => {
      const [lagging] = cluster.followersOf(victim);
      if (lagging !== undefined) {
        cluster.isolate(lagging.id);
      }
      await cluster.write(5);
      await victim.disk.corruptLog('entry', 'flip');
      cluster.heal();
      await cluster.time.advance(LONG_MS);
      return NOTHING_SEEN;
    },
  },
  corruptAtStart('log: a bit of an entry flips', (disk) => disk.corruptLog('entry', 'flip')),
  corruptAtStart('log: the batch that contains an entry is missing', (disk) => disk.corruptLog('entry', 'remove')),
  corruptAtStart('log: a bit of the identity flips', (disk) => disk.corruptLog('identity', 'flip')),
  {
    fault: 'log and snapshots are lost: a known node ID starts on an empty disk',
    roles: BOTH,
    expected: 'is rejected',
    cause: /PEER_REFUSED .*its data was lost or replaced/,
    repair: 'replace',
    provoke: async (cluster, victim) => {
      await restart(cluster, victim, () => new FaultDisk());
      const leader = await cluster.elected(cluster.others(victim));
      const refused = leader.events.findLast(({ type }) => type === 'peer-refused');
      return refused?.type === 'peer-refused' ? { outcome: 'is rejected', error: refused.error } : NOTHING_SEEN;
    },
  },
];
