/** Receives the snapshot from which this host creates the first replica of a restored group. */

import { NoSpaceError, SnapshotError } from 'zlayer-consensus';
import type { NodeHandle, ReplicaSource } from 'zlayer-consensus/extension';
import { type GroupRecord, replicaIdOf } from '../catalogue/catalogue-state.ts';
import { memberOf } from '../replicas/replica.ts';
import type { Replicas } from '../replicas/replicas.ts';
import { PART_BYTES, type WritePart } from './protocol.ts';

type Writer = Parameters<ReplicaSource['fill']>[0];

/**
 * Receives the parts of a snapshot in separate calls, and feeds them to a single call of `Replicas.restore`. That call
 * passes a writer to the callback `fill`, and loads the snapshot when the promise from `fill` resolves.
 */
export class Upload {
  readonly #node: NodeHandle;
  readonly #replicas: Replicas;
  /** The result of `fill`. The last part resolves it, and `abort` rejects it. */
  readonly #allWritten = Promise.withResolvers<void>();
  readonly #restored: Promise<void>;
  /** Resolves when all parts received so far are written. After a failed write, it stays rejected. */
  #written: Promise<Writer>;
  #pendingWriteCount = 0;
  #lastWriteEndMs = 0;

  constructor(node: NodeHandle, replicas: Replicas, record: GroupRecord, { snapshot, bumpIndex, effects }: WritePart) {
    const { id, replicas: assigned } = record;
    const opened = Promise.withResolvers<Writer>();
    const voters = new Map(assigned.map(({ host }) => [host, memberOf(host, id)]));
    const fill = (writer: Writer): Promise<void> => {
      opened.resolve(writer);
      return this.#allWritten.promise;
    };
    this.#node = node;
    this.#replicas = replicas;
    this.#written = opened.promise;
    this.#restored = replicas.restore(replicaIdOf(record, { generation: id }), {
      ...snapshot,
      voters,
      fill,
      bumpIndex,
      effects,
    });
    // Passes a failure of the restore on to the callers of `write`. This also prevents an unhandled rejection after
    // `abort`, when no caller is left.
    this.#restored.catch(opened.reject);
    // Prevents an unhandled rejection if `abort` is called before `fill` has returned this promise.
    this.#allWritten.promise.catch(() => undefined);
  }

  get idleMs(): number {
    return this.#pendingWriteCount > 0 ? 0 : this.#node.env.clock.nowMs() - this.#lastWriteEndMs;
  }

  /**
   * Writes a part, unless it has already been written. For the last part, waits until the replica is restored and
   * returns true.
   */
  async write({ offset, bytes }: WritePart): Promise<boolean> {
    const { nodeId, clock, config } = this.#node.env;
    if (!this.#replicas.shared.diskSpace.hasSpace) {
      throw new NoSpaceError([nodeId], config.minFreeDiskBytes);
    }
    this.#written = this.#written.then(async (writer) => {
      if (offset > writer.offsetBytes) {
        throw new SnapshotError(`host ${nodeId} received the part at byte ${offset}, not at ${writer.offsetBytes}`);
      }
      const isAlreadyWritten = offset + bytes.byteLength <= writer.offsetBytes;
      if (!isAlreadyWritten) {
        await writer.write(bytes);
      }
      return writer;
    });
    this.#pendingWriteCount += 1;
    try {
      await this.#written;
      const isLast = bytes.byteLength < PART_BYTES;
      if (isLast) {
        this.#allWritten.resolve();
        await this.#restored;
      }
      return isLast;
    } finally {
      this.#pendingWriteCount -= 1;
      this.#lastWriteEndMs = clock.nowMs();
    }
  }

  /** Makes the restore fail, unless the last part has already been written. */
  abort(): void {
    this.#allWritten.reject(new SnapshotError('the restore was abandoned'));
  }
}
