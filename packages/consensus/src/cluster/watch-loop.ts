/** The loop that looks at a running node once in a heartbeat interval: each look says or mends one thing. */
import { callAll } from '../base/call-all.ts';
import type { DiskLoop } from '../engine/disk-loop.ts';
import type { Host } from '../engine/host.ts';
import type { PeerLoop } from '../engine/peer-loop.ts';
import { lostError } from '../engine/storage-timeout.ts';
import type { SnapshotBuilder } from '../snapshot/snapshot-builder.ts';
import { EventLog } from '../telemetry/event-log.ts';
import { CatchingUp } from './catching-up.ts';
import { LeaderLine } from './leader-connection.ts';
import { checkClockSkew, checkLossMark } from './operator-decisions.ts';
import { SlowApply } from './slow-apply.ts';
import { SlowDisk } from './slow-disk.ts';
import { SlowLeader } from './slow-leader.ts';
import { StalledLog } from './stalled-log.ts';
import { VersionSwitch } from './version-switch.ts';
import { Watchdog } from './watchdog.ts';

export function watchLoop(host: Host, peers: PeerLoop, disk: DiskLoop, builder: SnapshotBuilder): Watchdog {
  const { config, group, events, lookout } = host;
  const oldestWriteMs = (): number | null => disk.persister.oldestWriteMs;
  const looks = [
    new EventLog({ ...host, electionMs: 2 * config.electionTimeoutMaxMs }),
    new StalledLog({ ...host, lossOf: (peer) => peers.lines.lossOf(peer) }),
    new SlowLeader({ ...host, successor: () => peers.drains.preferredSuccessor() }),
    new SlowApply({ ...host, connection: peers.connection }),
    new CatchingUp(host),
    { look: () => checkLossMark(host) },
    { look: () => checkClockSkew(host) },
    new SlowDisk({ ...host, oldestWriteMs }),
    new VersionSwitch(host),
    peers.forwarder,
    new LeaderLine({ ...host, forwarder: peers.forwarder }),
    peers.moved,
    disk.room,
    filesCheck(host),
    peers.drains,
  ];
  return new Watchdog({
    ...host,
    intervalMs: config.heartbeatIntervalMs,
    diskHangMs: config.electionTimeoutMaxMs,
    diskLostMs: config.storageTimeoutMs,
    oldestWriteMs,
    applyStartedMs: () => group.applyQueue.startedMs,
    onLook: () => callAll([...looks.map((each) => () => each.look()), () => lookout.onChange()]),
    onSlow: (what, ms) =>
      events.emit({ type: 'slow', what: what === 'apply' && builder.isBuilding ? 'snapshot' : what, ms }),
    onDiskHang: () => group.giveUpLeading(),
    onDiskLost: (ms) => host.fail(lostError('write the log', ms)),
  });
}

/** Stops the node if its files were removed or replaced. At most one check is in flight. */
function filesCheck({ logStore, snapshotStore, stateMachine, fail }: Host): { look(): void } {
  // A state that is synced in place restarts without a snapshot.
  const snapshots = stateMachine.syncInPlace === undefined ? snapshotStore : null;
  let isChecking = false;
  return {
    look: () => {
      if (!isChecking) {
        isChecking = true;
        Promise.all([logStore.checkFiles?.(), snapshots?.checkFiles?.(), stateMachine.checkFiles()]).then(() => {
          isChecking = false;
        }, fail);
      }
    },
  };
}
