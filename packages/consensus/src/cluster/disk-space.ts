/**
 * Stops writes before full disks stop the nodes: a node that can't write ends, and can't be started again before there is
 * room. Reads go on, and so do changes of the membership, which may be the cure (etcd's NOSPACE alarm).
 *
 * One full disk must not stop a cluster that can do without it. So writes go on as long as a majority of the voters has
 * room, and only that node ends in the end; they are refused when the next entries would take the majority.
 */

import { withTimeout } from '../base/deadline.ts';
import { NoSpaceError } from '../base/errors.ts';
import type { NodeId } from '../core/ids.ts';
import { isQuorum } from '../core/quorum.ts';
import type { Group } from '../engine/group.ts';
import type { RuntimeParts } from '../engine/runtime-parts.ts';
import type { PeerConnection } from '../ports/network.ts';
import { callPeer } from '../rpc/methods.ts';
import type { Health } from '../telemetry/health.ts';

/** The sizes of all files are looked at less often than the room that is left. */
const SIZES_EVERY_MS = 10_000;

/** For so many election timeouts a node says that it has room again. Its leader may have longer ones, and a long memory. */
const RECALL_TIMEOUTS = 20;

export interface DiskRoomParts
  extends Pick<RuntimeParts, 'nodeId' | 'config' | 'clock' | 'timers' | 'logger' | 'logStore' | 'snapshotStore'> {
  readonly group: Group;
  readonly health: Health;
  readonly connection: (peer: NodeId) => PeerConnection | null;
  readonly stopSignal: AbortSignal;
}

export class DiskRoom {
  readonly #parts: DiskRoomParts;
  /** On the fuller of the disks, when it was last looked at; `null` while that is not known. */
  freeBytes: number | null = null;
  /** What log and snapshots take on the disk; `null` while that is not known. */
  usedBytes: number | null = null;
  #sizesDueMs: number;
  #hasRoom = true;
  #isLooking = false;
  #hasFailed = false;
  /** Until when others are taken to have no room, unless they say so again. */
  readonly #fullUntilMs = new Map<NodeId, number>();
  /** What the leader was told last, and when. */
  #told: { readonly leaderId: NodeId; readonly hasRoom: boolean; readonly atMs: number } | null = null;
  /** When this node last had no room. */
  #fullMs = Number.NEGATIVE_INFINITY;

  constructor(parts: DiskRoomParts) {
    this.#parts = parts;
    this.#sizesDueMs = parts.clock.nowMs() + SIZES_EVERY_MS;
  }

  /** @throws NoSpaceError when this node leads, and nothing more may be appended */
  check(): void {
    const refusal = this.#refusal();
    if (refusal !== null) {
      throw refusal;
    }
  }

  /** To be called again and again. One question at a time: a volume that hangs is somebody else's matter. */
  look(): void {
    if (this.#parts.config.minFreeDiskBytes === 0) {
      return;
    }
    this.#judge();
    this.#tellLeader();
    if (this.#isLooking) {
      return;
    }
    this.#isLooking = true;
    this.#look()
      .catch((error: unknown) => this.#onFailure(error))
      .finally(() => {
        this.#isLooking = false;
      });
  }

  /** Another member tells this node, as leader. */
  onTold(from: NodeId, hasRoom: boolean): void {
    const { clock } = this.#parts;
    if (hasRoom) {
      this.#fullUntilMs.delete(from);
    } else {
      this.#fullUntilMs.set(from, clock.nowMs() + this.#forgottenAfterMs);
    }
    this.#judge();
  }

  /** So long a node counts as full after it said so. */
  get #forgottenAfterMs(): number {
    return 2 * this.#parts.config.electionTimeoutMaxMs;
  }

  async #look(): Promise<void> {
    const { logStore, snapshotStore, config } = this.#parts;
    const free = await Promise.all([logStore.freeBytes?.(), snapshotStore.freeBytes?.()]);
    const known = free.filter((bytes) => bytes !== undefined);
    this.freeBytes = known.length === 0 ? null : Math.min(...known);
    this.#hasRoom = known.every((bytes) => bytes >= config.minFreeDiskBytes);
    this.#judge();
    this.#tellLeader();
    if (this.#parts.clock.nowMs() >= this.#sizesDueMs) {
      this.#sizesDueMs += SIZES_EVERY_MS;
      const used = await Promise.all([logStore.usedBytes?.(), snapshotStore.usedBytes?.()]);
      const sizes = used.filter((bytes) => bytes !== undefined);
      this.usedBytes = sizes.length === 0 ? null : sizes.reduce((sum, bytes) => sum + bytes);
    }
    this.#hasFailed = false;
  }

  /** Reports the first of consecutive failures. Writes continue: on a full disk they fail, and that stops the node. */
  #onFailure(error: unknown): void {
    const { nodeId, logger } = this.#parts;
    this.freeBytes = null;
    if (!this.#hasFailed) {
      logger.warn({ nodeId, error }, `node ${nodeId} cannot measure its disk space: ${String(error)}`);
    }
    this.#hasFailed = true;
  }

  #judge(): void {
    const { nodeId, config, clock, health } = this.#parts;
    const nowMs = clock.nowMs();
    for (const [id, untilMs] of this.#fullUntilMs) {
      if (untilMs <= nowMs) {
        this.#fullUntilMs.delete(id);
      }
    }
    const refusal = this.#refusal();
    if (refusal === null && this.#hasRoom) {
      health.withdraw('NO_SPACE');
      return;
    }
    const advice = 'make room: when it is full the node ends, and writes stop before that happens to a majority';
    const own = `less than ${config.minFreeDiskBytes} bytes are free on the disk of node ${nodeId}: ${advice}`;
    health.state('NO_SPACE', refusal?.message ?? own);
  }

  /** `null` when more may be appended, or when this node does not lead. */
  #refusal(): NoSpaceError | null {
    if (this.#hasRoom && this.#fullUntilMs.size === 0) {
      return null;
    }
    const { nodeId, group, clock, config } = this.#parts;
    const { role, membership } = group.status;
    if (role !== 'leader') {
      return null;
    }
    const peers = group.core.peers();
    const heardAfterMs = clock.nowMs() - config.electionTimeoutMaxMs;
    const answers = (id: NodeId): boolean =>
      id === nodeId || (peers.get(id)?.contactMs ?? Number.NEGATIVE_INFINITY) >= heardAfterMs;
    const hasRoom = (id: NodeId): boolean => (id === nodeId ? this.#hasRoom : !this.#fullUntilMs.has(id));
    const { configs } = membership.membership;
    // Without a quorum nothing is committed anyway, and for another reason.
    if (!isQuorum(configs, answers) || isQuorum(configs, (id) => answers(id) && hasRoom(id))) {
      return null;
    }
    const full = [...new Set(configs.flat())].filter((id) => !hasRoom(id));
    return new NoSpaceError(full, config.minFreeDiskBytes);
  }

  /** A node without room says so; for a while also that it has some again, since either may be lost or come late. */
  #tellLeader(): void {
    const { nodeId, group, clock, config, connection } = this.#parts;
    const { leaderId } = group.status;
    const hasRoom = this.#hasRoom;
    const told = this.#told;
    const nowMs = clock.nowMs();
    if (!hasRoom) {
      this.#fullMs = nowMs;
    }
    const isOver = nowMs - this.#fullMs > RECALL_TIMEOUTS * config.electionTimeoutMaxMs;
    if (leaderId === null || leaderId === nodeId || isOver) {
      return;
    }
    const isNews = told === null || told.leaderId !== leaderId || told.hasRoom !== hasRoom;
    if (!isNews && nowMs - told.atMs < config.electionTimeoutMinMs) {
      return;
    }
    this.#told = { leaderId, hasRoom, atMs: nowMs };
    const line = connection(leaderId);
    // What does not arrive is told again soon.
    if (line !== null) {
      this.#tell(line, hasRoom).catch(() => undefined);
    }
  }

  async #tell(line: PeerConnection, hasRoom: boolean): Promise<void> {
    const { timers, config, stopSignal } = this.#parts;
    const timeoutMs = config.rpcTimeoutMs;
    await withTimeout(timers, { timeoutMs, signal: stopSignal }, async (signal) => {
      await callPeer(line, 'diskSpace', { hasSpace: hasRoom }, { signal, timeoutMs });
    });
  }
}
