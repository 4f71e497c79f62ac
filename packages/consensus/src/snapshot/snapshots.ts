/** Building, sending and receiving snapshots, together. */

import type { Applier } from '../apply/applier.ts';
import type { SnapshotError } from '../base/errors.ts';
import { StateCheck } from '../cluster/state-check.ts';
import type { ConsensusConfig } from '../config.ts';
import type { LogId, LogIndex, NodeId } from '../core/ids.ts';
import type { Input } from '../core/input.ts';
import type { SnapshotMeta } from '../core/message.ts';
import type { InitialState } from '../core/state.ts';
import type { Group } from '../engine/group.ts';
import type { LogCache } from '../engine/log-cache.ts';
import type { Clock, Random, Timers } from '../ports/clock.ts';
import type { LogStore } from '../ports/log-store.ts';
import type { PeerConnection, SnapshotHeader } from '../ports/network.ts';
import type { SnapshotStore, StoredSnapshot } from '../ports/snapshot-store.ts';
import type { ContentChecksum, StateMachine } from '../ports/state-machine.ts';
import type { Events } from '../telemetry/events.ts';
import type { Health } from '../telemetry/health.ts';
import { failStop } from './fail-stop-snapshots.ts';
import { Rebuilds } from './rebuilds.ts';
import { SnapshotBuilder } from './snapshot-builder.ts';
import { SnapshotReceiver } from './snapshot-receiver.ts';
import { SnapshotSender } from './snapshot-sender.ts';

export interface SnapshotsParts {
  readonly nodeId: NodeId;
  readonly config: ConsensusConfig;
  readonly clock: Clock;
  readonly timers: Timers;
  readonly random: Random;
  readonly events: Events;
  readonly health: Health;
  readonly stopSignal: AbortSignal;
  readonly fail: (error: unknown) => void;
  readonly group: Group;
  readonly stateMachine: StateMachine<unknown, unknown>;
  readonly snapshotStore: SnapshotStore;
  readonly logStore: LogStore;
  readonly cache: LogCache;
  readonly applier: Applier;
  readonly connection: (peer: NodeId) => PeerConnection | null;
}

/** What a start found. */
export interface FoundSnapshot extends Pick<InitialState, 'snapshot' | 'applied'> {
  /** The size of the newest snapshot; 0 = none. */
  readonly snapshotBytes: number;
  /** Of the log that was applied at start, behind that snapshot. */
  readonly replayedBytes: number;
}

export class Snapshots {
  readonly builder: SnapshotBuilder;
  readonly sender: SnapshotSender;
  readonly receiver: SnapshotReceiver;
  readonly stateCheck: StateCheck;
  readonly #parts: SnapshotsParts;
  readonly #rebuilds: Rebuilds;
  /** How many attempts to build one have failed since the last snapshot. */
  #failedBuilds = 0;
  /** This node needs a snapshot up to here, and can't take it. */
  #refusedIndex: LogIndex = Number.POSITIVE_INFINITY;
  /** For this entry a snapshot is being built, or could not be. */
  #replacedIndex: LogIndex = 0;

  constructor(parts: SnapshotsParts, { snapshot, snapshotBytes, applied, replayedBytes }: FoundSnapshot) {
    const { group, config } = parts;
    const post = (input: Input): void => group.post(input);
    this.#parts = parts;
    this.stateCheck = new StateCheck({ ...parts, sender: () => this.sender });
    const isStateWrong = (): boolean => group.applyQueue.isStateWrong;
    const snapshotStore = failStop(parts.snapshotStore, parts.fail);
    const roomBytes = async (): Promise<number> =>
      ((await parts.snapshotStore.freeBytes?.()) ?? Number.POSITIVE_INFINITY) - config.minFreeDiskBytes;
    const sync = parts.stateMachine.syncInPlace?.bind(parts.stateMachine);
    this.builder = new SnapshotBuilder(
      {
        ...parts,
        snapshotStore,
        whenConsistent: () => group.reads.whenConsistent(),
        whenDurable: (index) => group.gate.pass(index),
        isLogDurable: parts.logStore.isDurable,
        logsSinceLast: config.snapshotLogsSinceLast,
        logBytesSinceLast: config.snapshotLogBytesSinceLast,
        // The core knows only the sizes of what came after the start.
        logBytes: (afterIndex, index) =>
          (afterIndex < applied.index ? replayedBytes : 0) + group.core.logBytesBetween(afterIndex + 1, index + 1),
        mayWrite: () => this.receiver.tryYield(),
        hasGivenWay: () => this.receiver.hasPlace,
        isStateWrong,
        onBuilt: (snapshot, checksum) => this.#onBuilt(snapshot, checksum),
        onFailed: (error) => this.#onBuildFailed(error),
        inPlace: sync && { sync, roomBytes, onSynced: (meta) => this.#onSynced(meta) },
      },
      snapshot,
      snapshotBytes,
    );
    this.#rebuilds = new Rebuilds({
      clock: parts.clock,
      pauseMinMs: config.electionTimeoutMaxMs,
      rebuild: () => this.builder.rebuild(),
      onFailing: (error) => this.#stateFailing(error, 'a peer waits until one succeeds: remove the cause'),
    });
    this.sender = new SnapshotSender({
      ...parts,
      post,
      rebuild: () => this.#rebuilds.ask(),
      purgedIndex: () => group.status.purged.index,
      isStateWrong,
      onFailed: (peer, error) => this.#onFailed(peer, error),
    });
    this.receiver = new SnapshotReceiver({
      ...parts,
      post,
      calls: group.calls,
      snapshotStore,
      onRefused: (header, error) => this.#onRefused(header, error),
      snapshotRoomBytes: roomBytes,
      onInstalled: (snapshot, from) => this.#onReplaced(snapshot, from),
      mayReplaceState: (lastLogId) => this.#mayReplaceState(lastLogId),
      onStateReplaced: (snapshot, from) => this.#onStateReplaced(snapshot, from),
    });
  }

  onApplied(index: LogIndex): void {
    this.builder.onApplied(index);
    this.#noteReached(index);
  }

  /**
   * A peer can't take this entry in one message, and would need it for good. Once a snapshot has it and the log begins
   * behind it, the peer gets that, in pieces. To be called until it is so.
   */
  replaceEntry(index: LogIndex): void {
    const { group } = this.#parts;
    if (group.status.snapshot.index >= index) {
      group.post({ type: 'purge', upToIndex: index });
      return;
    }
    if (group.applyQueue.applied.index < index || this.#replacedIndex === index) {
      return;
    }
    this.#replacedIndex = index;
    this.builder.build().then(
      () => {
        this.#replacedIndex = 0;
      },
      (error: unknown) => this.#onBuildFailed(error),
    );
  }

  async stop(): Promise<void> {
    this.stateCheck.stop();
    this.sender.abortAll('the node stops');
    await Promise.allSettled([this.receiver.stop(), this.builder.stop()]);
  }

  /** The log may be cut up to there. */
  #onSynced(meta: SnapshotMeta): void {
    this.#parts.group.post({ type: 'snapshot-built', meta });
    if (!this.#rebuilds.isFailing) {
      this.#onSnapshot();
    }
  }

  #onBuilt({ meta, sizeBytes }: StoredSnapshot, checksum: ContentChecksum | null): void {
    const { config, events, group, stateMachine } = this.#parts;
    const { lastLogId } = meta;
    group.post({ type: 'snapshot-built', meta });
    this.#onSnapshot();
    events.emit({ type: 'snapshot-built', lastLogId, sizeBytes });
    // In place a state is never compared: a repair would take it back behind what was synced.
    const isCommon = lastLogId.index % config.snapshotLogsSinceLast === 0 && stateMachine.syncInPlace === undefined;
    if (checksum !== null && isCommon) {
      this.stateCheck.onBuilt({ at: lastLogId, ...checksum });
    }
  }

  /** The log must go on from there, also if it is cut up to the newest snapshot; and have been applied up to there. */
  #mayReplaceState(lastLogId: LogId): boolean {
    const { group } = this.#parts;
    const isWithin =
      lastLogId.index >= group.status.snapshot.index && lastLogId.index <= group.applyQueue.applied.index;
    return group.applyQueue.isStateWrong && isWithin && group.core.hasEntry(lastLogId);
  }

  #onStateReplaced(snapshot: StoredSnapshot, from: NodeId): void {
    // The log is unchanged, so the core treats the snapshot as one that was built locally.
    this.#parts.group.post({ type: 'snapshot-built', meta: snapshot.meta });
    this.#onReplaced(snapshot, from);
  }

  #onReplaced({ meta, sizeBytes }: StoredSnapshot, from: NodeId): void {
    this.builder.onInstalled(meta.lastLogId.index, sizeBytes);
    this.#noteReached(meta.lastLogId.index);
    this.stateCheck.onReplaced();
    this.#onSnapshot();
    this.#parts.events.emit({ type: 'snapshot-installed', lastLogId: meta.lastLogId, from });
  }

  #onSnapshot(): void {
    this.#failedBuilds = 0;
    this.#parts.health.withdraw('SNAPSHOTS_FAIL');
  }

  #noteReached(index: LogIndex): void {
    if (index < this.#refusedIndex) {
      return;
    }
    this.#refusedIndex = Number.POSITIVE_INFINITY;
    this.#parts.health.withdraw('SNAPSHOT_REFUSED');
  }

  /** It was offered because the leader has no log any more from which this node could go on. */
  #onRefused({ offer: { meta } }: SnapshotHeader, error: SnapshotError): void {
    const { health, nodeId } = this.#parts;
    this.#refusedIndex = meta.lastLogId.index;
    health.state('SNAPSHOT_REFUSED', `node ${nodeId} can't catch up: ${error.message}`);
  }

  /** Once may be chance. After that the log grows until the disk is full. */
  #onBuildFailed(error: unknown): void {
    this.#onFailed(null, error);
    this.#failedBuilds += 1;
    if (this.#failedBuilds >= 2) {
      this.#stateFailing(error, 'the log grows until one succeeds: remove the cause before the disk is full');
    }
  }

  #stateFailing(error: unknown, advice: string): void {
    const { health, nodeId } = this.#parts;
    const cause = error instanceof Error ? error.message : String(error);
    health.state('SNAPSHOTS_FAIL', `node ${nodeId} can't build snapshots (${cause}); ${advice}`);
  }

  /** The log is still there: a node goes on without a snapshot, but somebody should know. */
  #onFailed(peer: NodeId | null, cause: unknown): void {
    const error = cause instanceof Error ? cause : new Error(String(cause));
    this.#parts.events.emit({ type: 'snapshot-failed', peer, error });
  }
}
