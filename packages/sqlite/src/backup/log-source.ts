/** The part of continuous backup that runs on the consensus thread: it reads the log, and reports the lag. */
import { ConsensusError, type ConsensusNode } from 'zlayer-consensus';
import { logOf } from 'zlayer-consensus/internal';
import { decodeEnvelope } from '../replica/envelope.ts';
import { nowMs } from '../system/pause.ts';
import { clusterIdInKeys, encodeBatches, type LoggedBatch, type Point } from './format.ts';

/** A segment ends with the read that takes it beyond this size. */
const SEGMENT_BYTES = 4 * 1024 * 1024;

/** The current term, and whether this node leads in it. */
export interface Leadership {
  readonly clusterId: string;
  readonly term: number;
  readonly isLeader: boolean;
}

export interface BackupStatus {
  /** The store has everything that this node had applied this long ago. */
  readonly lagMs: number;
  /** Why the backup fails; null if it works. */
  readonly problem: string | null;
}

export type LogRead =
  | { readonly type: 'segment'; readonly point: Point; readonly body: Uint8Array; readonly hasMore: boolean }
  /** `unavailable`: the log does not contain the point, or has been compacted beyond it. */
  | { readonly type: 'unchanged' | 'unavailable' };

/** `LogSource`, as the application thread sees it. */
export interface RemoteLogSource {
  report(status: BackupStatus): Promise<Leadership | null>;
  read(after: Point): Promise<LogRead>;
}

export class LogSource {
  readonly #node: ConsensusNode<Uint8Array, unknown>;
  /** Null until the first report, and so on a node without continuous backup. */
  #completeAtMs: number | null = null;
  #isFailing = false;

  constructor(node: ConsensusNode<Uint8Array, unknown>) {
    this.#node = node;
  }

  /** Keeps growing while the application thread is blocked. 0 unless this node is the leader. */
  get lagMs(): number | null {
    if (this.#completeAtMs === null) {
      return null;
    }
    return this.#node.raft.runtime.group.core.isLeader ? Math.round(nowMs() - this.#completeAtMs) : 0;
  }

  /** Returns null until this node has applied everything that earlier leaders committed. */
  report({ lagMs, problem }: BackupStatus): Leadership | null {
    const { appliedLogId, health, group, identity, stopped } = this.#node.raft.runtime;
    this.#completeAtMs = nowMs() - lagMs;
    if (problem === null) {
      health.withdraw('BACKUP_FAILS');
    } else if (!this.#isFailing) {
      // Only the first failure is reported, because every change of the message would be logged.
      health.state('BACKUP_FAILS', `the continuous backup fails, and is being retried: ${problem}`);
    }
    this.#isFailing = problem !== null;
    const { isLeader, term } = group.core;
    const { clusterId } = identity.local;
    const isCurrent = appliedLogId.term === term && stopped === null;
    return isCurrent && clusterId !== null ? { clusterId: clusterIdInKeys(clusterId), term, isLeader } : null;
  }

  /** Reads the applied batches that follow a point. */
  async read(after: Point): Promise<LogRead> {
    const { appliedLogId, group } = this.#node.raft.runtime;
    if (!group.core.hasEntry(after)) {
      return { type: 'unavailable' };
    }
    try {
      return after.index < appliedLogId.index ? await this.#readSegment(after) : { type: 'unchanged' };
    } catch (error) {
      if (ConsensusError.is(error) && error.code === 'COMPACTED') {
        return { type: 'unavailable' };
      }
      throw error;
    }
  }

  async #readSegment(after: Point): Promise<LogRead> {
    const { runtime } = this.#node.raft;
    const log = logOf(runtime);
    const batches: LoggedBatch[] = [];
    let [point, bytes] = [after, 0];
    for (let index = after.index + 1; bytes < SEGMENT_BYTES; ) {
      const { requests, nextIndex } = await log.read(index, { timeoutMs: runtime.env.config.storageTimeoutMs });
      for (const { logId, timeMs, payload } of requests) {
        // Safe: the state machine validates every request.
        const { batch } = decodeEnvelope(runtime.codec.decodeRequest(payload) as Uint8Array);
        if (batch.byteLength > 0) {
          batches.push({ index: logId.index, timeMs, batch });
        }
        point = { ...logId, timeMs };
        bytes += payload.byteLength;
      }
      if (nextIndex > runtime.appliedLogId.index) {
        point = { ...runtime.appliedLogId, timeMs: point.timeMs };
        return { type: 'segment', point, body: encodeBatches(batches), hasMore: false };
      }
      index = nextIndex;
    }
    return { type: 'segment', point, body: encodeBatches(batches), hasMore: true };
  }
}
