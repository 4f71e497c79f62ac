/** The part of continuous backup that runs on the consensus thread: it reads the log, and reports the lag. */
import { ConsensusError, type ConsensusNode } from 'zlayer-consensus';
import { handleOf, type NodeHandle } from 'zlayer-consensus/extension';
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
  readonly #node: NodeHandle;
  /** Null until the first report, and so on a node without continuous backup. */
  #completeAtMs: number | null = null;
  #isFailing = false;

  constructor(node: ConsensusNode<Uint8Array, unknown>) {
    this.#node = handleOf(node);
  }

  /** Keeps growing while the application thread is blocked. 0 unless this node is the leader. */
  get lagMs(): number | null {
    if (this.#completeAtMs === null) {
      return null;
    }
    return this.#node.isLeader ? Math.round(nowMs() - this.#completeAtMs) : 0;
  }

  /** Returns null until this node has applied everything that earlier leaders committed. */
  report({ lagMs, problem }: BackupStatus): Leadership | null {
    const { appliedLogId, health, identity, isLeader, status, stopped } = this.#node;
    this.#completeAtMs = nowMs() - lagMs;
    if (problem === null) {
      health.withdraw('BACKUP_FAILS');
    } else if (!this.#isFailing) {
      // Only the first failure is reported, because every change of the message would be logged.
      health.state('BACKUP_FAILS', `the continuous backup fails, and is being retried: ${problem}`);
    }
    this.#isFailing = problem !== null;
    const { term } = status;
    const { clusterId } = identity;
    const isCurrent = appliedLogId.term === term && stopped === null;
    return isCurrent && clusterId !== null ? { clusterId: clusterIdInKeys(clusterId), term, isLeader } : null;
  }

  /** Reads the applied batches that follow a point. */
  async read(after: Point): Promise<LogRead> {
    const { appliedLogId } = this.#node;
    if (!this.#node.hasEntry(after)) {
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
    const node = this.#node;
    const batches: LoggedBatch[] = [];
    let [point, bytes] = [after, 0];
    for (let index = after.index + 1; bytes < SEGMENT_BYTES; ) {
      const { requests, nextIndex } = await node.readLog(index, { timeoutMs: node.env.config.storageTimeoutMs });
      for (const { logId, timeMs, request } of requests) {
        // Safe: the state machine validates every request.
        const { batch } = decodeEnvelope(request as Uint8Array);
        if (batch.byteLength > 0) {
          batches.push({ index: logId.index, timeMs, batch });
        }
        point = { ...logId, timeMs };
        bytes += batch.byteLength;
      }
      if (nextIndex > node.appliedLogId.index) {
        point = { ...node.appliedLogId, timeMs: point.timeMs };
        return { type: 'segment', point, body: encodeBatches(batches), hasMore: false };
      }
      index = nextIndex;
    }
    return { type: 'segment', point, body: encodeBatches(batches), hasMore: true };
  }
}
