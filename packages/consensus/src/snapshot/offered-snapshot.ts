/** Can this node take a snapshot that a leader offers? One that it can't use never takes the place of a good one. */

import { SnapshotError } from '../base/errors.ts';
import { checkMembership } from '../core/membership/plan.ts';
import type { SnapshotHeader } from '../ports/network.ts';
import type { SnapshotWriter } from '../ports/snapshot-store.ts';
import type { StateMachine } from '../ports/state-machine.ts';

export interface OfferedSnapshotsParts {
  readonly stateMachine: StateMachine<unknown, unknown>;
  /** Bytes that a snapshot may take on the disk now. */
  readonly snapshotRoomBytes: () => Promise<number>;
  /** The node goes on with what it has, and may never catch up. */
  readonly onRefused: (header: SnapshotHeader, error: SnapshotError) => void;
}

const UPDATE = 'run the release and the state machine of the leader here, too';

export class OfferedSnapshots {
  readonly #parts: OfferedSnapshotsParts;
  /** It is offered again and again: its bytes need not come each time. */
  #unreadable: { readonly id: string; readonly error: SnapshotError } | null = null;

  constructor(parts: OfferedSnapshotsParts) {
    this.#parts = parts;
  }

  /**
   * Before anything is written.
   * @throws SnapshotError
   */
  requireReadable(header: SnapshotHeader): void {
    const { id } = header.offer.meta;
    if (this.#unreadable?.id === id) {
      throw this.#unreadable.error;
    }
    const problem = this.#problem(header);
    if (problem !== null) {
      throw this.#refuseForGood(header, problem);
    }
  }

  /**
   * Before the first byte is sent: a disk that is full ends the node.
   * @throws SnapshotError
   */
  async requireRoom(header: SnapshotHeader, { offsetBytes }: SnapshotWriter): Promise<void> {
    const neededBytes = header.snapshot.sizeBytes - offsetBytes;
    const roomBytes = await this.#parts.snapshotRoomBytes();
    if (neededBytes <= roomBytes) {
      return;
    }
    throw this.#refuse(
      header,
      `it needs ${neededBytes} bytes, and there is room for ${Math.max(0, roomBytes)}: make more`,
    );
  }

  /**
   * When all bytes are here, and before anything relies on them.
   * @throws SnapshotError
   */
  async verify(header: SnapshotHeader, writer: SnapshotWriter): Promise<void> {
    try {
      await this.#parts.stateMachine.verify?.(header.offer.meta, header.snapshot.codecId, writer.chunks());
    } catch (error) {
      const problem = error instanceof Error ? error.message : String(error);
      throw this.#refuseForGood(header, `${problem}; ${UPDATE}`, error);
    }
  }

  #problem({ offer: { meta }, snapshot }: SnapshotHeader): string | null {
    const { snapshotFormats } = this.#parts.stateMachine;
    if (snapshotFormats?.includes(snapshot.codecId) === false) {
      return `it is in format '${snapshot.codecId}', and this node reads '${snapshotFormats.join("', '")}'; ${UPDATE}`;
    }
    if (snapshot.meta.id !== meta.id) {
      return `it is described as ${snapshot.meta.id}, too`;
    }
    const refusal = checkMembership(meta.membership.membership);
    return refusal === null ? null : `its membership can't be one (${refusal.code})`;
  }

  #refuseForGood(header: SnapshotHeader, problem: string, cause?: unknown): SnapshotError {
    const error = this.#refuse(header, problem, cause);
    this.#unreadable = { id: header.offer.meta.id, error };
    return error;
  }

  #refuse(header: SnapshotHeader, problem: string, cause?: unknown): SnapshotError {
    const error = new SnapshotError(`snapshot ${header.offer.meta.id} can't be taken: ${problem}`, cause);
    this.#parts.onRefused(header, error);
    return error;
  }
}
