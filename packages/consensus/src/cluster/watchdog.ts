/** Looks for what a node can't feel itself: a hanging disk, a slow state machine, a blocked event loop. */

import { callAll } from '../base/call-all.ts';
import type { DiskLoop } from '../engine/disk-loop.ts';
import type { Host } from '../engine/host.ts';
import type { PeerLoop } from '../engine/peer-loop.ts';
import { lostError } from '../engine/storage-timeout.ts';
import type { Clock, TimerHandle, Timers } from '../ports/clock.ts';
import type { Observer } from '../ports/observer.ts';
import type { SnapshotBuilder } from '../snapshot/snapshot-builder.ts';
import { EventLog } from '../telemetry/event-log.ts';
import {
  CatchingUp,
  checkClockSkew,
  checkLossMark,
  LeaderConnectionCheck,
  SlowDisk,
  StalledLog,
} from './health-checks.ts';
import { SlowApply } from './slow-apply.ts';
import { SlowLeader } from './slow-leader.ts';
import { VersionSwitch } from './version-switch.ts';

export interface WatchdogParts {
  readonly clock: Clock;
  readonly timers: Timers;
  readonly observer: Observer;
  /** How often to look; also what counts as slow, ms. */
  readonly intervalMs: number;
  /** A write older than this costs the leadership, ms. */
  readonly diskHangMs: number;
  /** A write that is not answered for so long will never be, ms. */
  readonly diskLostMs: number;
  /** When the oldest write under way was started, monotonic ms; `null` when there is none. */
  readonly oldestWriteMs: () => number | null;
  readonly applyStartedMs: () => number | null;
  /** Every interval, for whoever else has to look. */
  readonly onLook: () => void;
  readonly onSlow: (what: 'disk' | 'apply' | 'event-loop', ms: number) => void;
  readonly onDiskHang: () => void;
  readonly onDiskLost: (ms: number) => void;
}

export class Watchdog {
  readonly #parts: WatchdogParts;
  #timer: TimerHandle | null = null;
  #dueMs = 0;
  #oldestWriteMs: number | null = null;
  /** How long this node has been waiting for that write while it was awake: a process may stand still for hours. */
  #waitedMs = 0;

  constructor(parts: WatchdogParts) {
    this.#parts = parts;
  }

  start(): void {
    const { clock, timers, intervalMs } = this.#parts;
    this.#dueMs = clock.nowMs() + intervalMs;
    this.#timer = timers.setTimer(intervalMs, () => this.#look());
  }

  stop(): void {
    this.#timer?.cancel();
    this.#timer = null;
  }

  #look(): void {
    if (this.#timer === null) {
      return;
    }
    const { clock, observer, intervalMs, diskHangMs, oldestWriteMs, applyStartedMs, onLook, onSlow, onDiskHang } =
      this.#parts;
    const nowMs = clock.nowMs();
    const lateMs = Math.max(0, nowMs - this.#dueMs);
    observer.record('event-loop.late.ms', lateMs);
    if (lateMs > intervalMs) {
      onSlow('event-loop', lateMs);
    }
    const writeMs = nowMs - (oldestWriteMs() ?? nowMs);
    if (writeMs > intervalMs) {
      onSlow('disk', writeMs);
    }
    if (writeMs > diskHangMs) {
      onDiskHang();
    }
    this.#lookForLostWrite(oldestWriteMs());
    const applyMs = nowMs - (applyStartedMs() ?? nowMs);
    if (applyMs > intervalMs) {
      onSlow('apply', applyMs);
    }
    onLook();
    this.start();
  }

  #lookForLostWrite(oldestWriteMs: number | null): void {
    const { intervalMs, diskLostMs, onDiskLost } = this.#parts;
    const isSame = oldestWriteMs !== null && oldestWriteMs === this.#oldestWriteMs;
    this.#oldestWriteMs = oldestWriteMs;
    this.#waitedMs = isSame ? this.#waitedMs + intervalMs : 0;
    if (this.#waitedMs >= diskLostMs) {
      onDiskLost(this.#waitedMs);
    }
  }
}

/** The loop that looks at a running node once in a heartbeat interval: each look says or mends one thing. */

export function createWatchdog(host: Host, peers: PeerLoop, disk: DiskLoop, builder: SnapshotBuilder): Watchdog {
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
    new LeaderConnectionCheck({ ...host, forwarder: peers.forwarder }),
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
