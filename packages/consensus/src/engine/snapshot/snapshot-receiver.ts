/**
 * Receives a snapshot from the leader (§7): writes it to the store as an unfinished snapshot, verifies it, and then
 * replaces the state and the log with it. A snapshot that this node cannot use never replaces a good one.
 *
 * The steps: `receive` asks the core (the Raft logic) whether to accept the transfer, and `#submit` hands it the
 * complete snapshot. If the core decides to install it, `prepare` and `install` are called before `#submit` ends.
 *
 * The store holds one unfinished snapshot, and a *lease* is the right to write it. A newer transfer or a local build
 * revokes the lease, unless it is *pinned*, as it is from the last byte until the snapshot is installed or discarded.
 *
 * A *repair* is a transfer for an operator's `replaceState`, which overwrites a state that differs from other nodes'.
 * The node is *fenced* meanwhile, which means that it serves nothing. It keeps its log.
 */

import type { Environment } from '../../base/environment.ts';
import { conversionHint, SnapshotError } from '../../base/errors.ts';
import type { LogStore } from '../../base/ports/log-store.ts';
import type { SnapshotHeader, SnapshotWriter, StoredSnapshot } from '../../base/ports/snapshot-store.ts';
import { isError } from '../../base/realm.ts';
import type { CopyMeter } from '../../base/storage/copy-room.ts';
import type { SnapshotChunk, SnapshotResponse } from '../../codec/rpc/methods.ts';
import type { InstallSnapshotEffect, SnapshotDecision } from '../../core/effect.ts';
import type { LogId, LogIndex, NodeId } from '../../core/ids.ts';
import type { Input } from '../../core/input.ts';
import { checkMembership } from '../../core/membership/plan.ts';
import type { Message } from '../../core/message.ts';
import type { Applier } from '../apply/applier.ts';
import type { OnDifference } from '../apply/command-cursor.ts';
import type { ReplicatedState } from '../apply/replicated-state.ts';
import type { CallKind, Calls } from '../calls/calls.ts';
import { discardLogTo } from '../discard-log.ts';
import type { LogCache } from '../replication/log-cache.ts';
import { restoreWithTimeout } from '../storage-timeout.ts';
import { SnapshotInbox, type SnapshotReception, type SnapshotSink } from './snapshot-inbox.ts';
import type { StoreLease, StoreLock, WritableSnapshotStore } from './store-access.ts';

export interface SnapshotReceiverDeps {
  /** Called if the state machine reports during a restore that this release would not have produced that state. */
  readonly onDifference: OnDifference;
  readonly stateMachine: Pick<ReplicatedState, 'isDurable' | 'snapshotFormats' | 'verify' | 'restore'>;
  readonly snapshotStore: WritableSnapshotStore;
  readonly lock: StoreLock;
  readonly logStore: LogStore;
  readonly cache: LogCache;
  readonly applier: Applier;
  readonly calls: Calls;
  readonly post: (input: Input) => void;
  /** Returns why the disk lacks room to install the snapshot, or `null`. May delete an outdated snapshot first. */
  readonly makeRoom: (snapshot: StoredSnapshot, receivedBytes: number) => Promise<string | null>;
  /** Creates a meter, which checks the free space again and again while the snapshot is written. */
  readonly createMeter: (copy: { readonly sizeBytes: number; readonly writtenBytes: number }) => CopyMeter;
  /** Called if this node cannot use the snapshot. It continues with the data it has, and may never catch up. */
  readonly onRejected: (header: SnapshotHeader, error: SnapshotError) => void;
  readonly onInstalled: (snapshot: StoredSnapshot, from: NodeId) => void;
  /** Returns false if this node's state is known to differ from other nodes' states, and is not in a backup yet. */
  readonly mayOverwrite: () => boolean;
  /** Saves the current state as a backup. */
  readonly saveState: () => Promise<unknown>;
  /** Awaited once nothing is being applied, before the state changes. */
  readonly beforeReplace: (purpose: SnapshotHeader['purpose']) => Promise<void>;
  /**
   * Returns why this node cannot replace its state with the state of node `from` at `lastLogId` while keeping its own
   * log; `null` if it can.
   */
  readonly repairProblem: (from: NodeId, lastLogId: LogId) => string | null;
  readonly onRepaired: (snapshot: StoredSnapshot, from: NodeId) => void;
  /** Lets the node serve again, once its new state has applied the entries up to `index`. */
  readonly liftFenceAt: (index: LogIndex, signal: AbortSignal) => Promise<void>;
}

/** A transfer that this node has accepted. */
interface Transfer {
  readonly from: NodeId;
  readonly header: SnapshotHeader;
  readonly writer: SnapshotWriter;
  readonly lease: StoreLease;
}

const CORE_DECISION_CALL: CallKind = Object.freeze({ what: 'the decision on a snapshot' });

const UPGRADE_HINT = 'run the same release and state machine as the leader';

export class SnapshotReceiver {
  readonly #env: Environment;
  readonly #deps: SnapshotReceiverDeps;
  readonly #inbox: SnapshotInbox;
  /** A complete and verified transfer that is waiting for the core's decision. */
  #received: Transfer | null = null;
  /**
   * The last snapshot that this node could not read. The leader keeps offering that snapshot, and these offers are
   * rejected without another transfer.
   */
  #unreadable: { readonly id: string; readonly error: SnapshotError } | null = null;
  readonly #stopping = new AbortController();
  #lastChunkMs = Number.NEGATIVE_INFINITY;

  constructor(env: Environment, deps: SnapshotReceiverDeps) {
    this.#env = env;
    this.#deps = deps;
    this.#inbox = new SnapshotInbox({ timers: env.timers, receive: (from, header) => this.receive(from, header) });
  }

  /** True while a chunk is being written or a snapshot installed. */
  get isBusy(): boolean {
    return this.#inbox.isBusy || this.#received !== null;
  }

  /** When this node last accepted a chunk, by the monotonic clock. The sender polls with chunks during an installation. */
  get lastChunkMs(): number {
    return this.#lastChunkMs;
  }

  /** Handles the next chunk of a snapshot from a peer. */
  async take(from: NodeId, chunk: SnapshotChunk, timeoutMs: number): Promise<SnapshotResponse> {
    const response = await this.#inbox.take(from, chunk, timeoutMs);
    this.#lastChunkMs = this.#env.clock.nowMs();
    return response;
  }

  async stop(): Promise<void> {
    this.#stopping.abort(new SnapshotError('this node is stopping'));
    await this.#inbox.stop();
  }

  /**
   * Decides whether to accept a transfer, before any data is sent. The core rejects stale leaders and stale snapshots.
   */
  async receive(from: NodeId, header: SnapshotHeader): Promise<SnapshotReception> {
    const { purpose, offer } = header;
    if (purpose === 'repair') {
      this.#requireRepairable(from, offer.meta.lastLogId);
      return { accept: true, sink: await this.#begin(from, header, (transfer) => this.#repair(transfer)) };
    }
    const decision = await this.#callCore<SnapshotDecision>((replyId) => ({
      type: 'snapshot-offered',
      from,
      offer,
      replyId,
    }));
    if (!decision.accept) {
      return decision;
    }
    return { accept: true, sink: await this.#begin(from, header, (transfer) => this.#submit(transfer)) };
  }

  /** Called as soon as the core decides to install a snapshot: no further entry of the old log may be applied. */
  prepare({ meta, discardLog }: InstallSnapshotEffect): void {
    const { applier, cache } = this.#deps;
    applier.hold();
    if (discardLog) {
      cache.reset(meta.lastLogId.index);
    }
  }

  /** Replaces the state and the log. Called once all writes that the core has requested earlier are durable. */
  async install({ meta, discardLog }: InstallSnapshotEffect): Promise<void> {
    const transfer = this.#received;
    if (transfer?.header.offer.meta.id !== meta.id) {
      throw new SnapshotError(`cannot install snapshot ${meta.id}: it has not been received`);
    }
    this.#received = null;
    const { logStore, applier, onInstalled } = this.#deps;
    await applier.whenIdle();
    const snapshot = await this.#restoreAndPublish(transfer);
    if (discardLog) {
      await discardLogTo(logStore, meta.lastLogId);
    } else {
      await logStore.purge(meta.lastLogId);
    }
    onInstalled(snapshot, transfer.from);
    transfer.lease.unpin();
    applier.resume(meta.lastLogId);
  }

  async #begin(
    from: NodeId,
    header: SnapshotHeader,
    finish: (transfer: Transfer) => Promise<Message>,
  ): Promise<SnapshotSink> {
    this.#requireReadable(header);
    if (!this.#deps.mayOverwrite()) {
      await this.#deps.saveState().catch((cause: unknown) => {
        const problem = `this node's state differs from that of others, and cannot be saved first: ${String(cause)}`;
        throw this.#reject(header, problem, cause);
      });
    }
    this.#stopping.signal.throwIfAborted();
    const lease = this.#deps.lock.tryAcquire();
    if (lease === null) {
      throw new SnapshotError('another snapshot is being installed; retry later');
    }
    // The writer resumes at `offsetBytes` if an interrupted transfer of this snapshot was closed with `keep: true`.
    const writer = await this.#deps.snapshotStore.create(header.offer.meta, header.snapshot.codecId);
    try {
      await this.#requireSpace(header, writer);
    } catch (error) {
      await writer.close({ keep: true });
      throw error;
    }
    const meter = this.#deps.createMeter({ sizeBytes: header.snapshot.sizeBytes, writtenBytes: writer.offsetBytes });
    const meterChunk = (bytes: number): Promise<void> =>
      meter.add(bytes).catch(async (cause: unknown) => {
        await writer.close({ keep: false });
        throw this.#reject(header, isError(cause) ? cause.message : String(cause), cause);
      });
    return createSink({ from, header, writer, lease }, meterChunk, finish);
  }

  /** Passes a complete snapshot to the core, and resolves with the core's response to the leader. */
  async #submit(transfer: Transfer): Promise<Message> {
    await this.#pinAndVerify(transfer);
    const { from } = transfer;
    const { offer } = transfer.header;
    if (!this.#deps.mayOverwrite()) {
      await discard(transfer);
      throw new SnapshotError("this node's state was found to differ during the transfer, and must be saved first");
    }
    this.#received = transfer;
    const response = await this.#callCore<Message>((replyId) => ({ type: 'snapshot-received', from, offer, replyId }));
    // `install` clears `#received`. If it is still set, the core has declined the snapshot.
    const wasDeclined = this.#received === transfer;
    if (wasDeclined) {
      this.#received = null;
      await discard(transfer);
    }
    return response;
  }

  /**
   * Replaces only the state, without involving the core. If the node has applied index 100 and the snapshot ends at 80,
   * it applies 81 to 100 again from its own log. It stays fenced until then, so that no client sees the state go back,
   * and its lease stays pinned, so that no other snapshot can be built or received.
   */
  async #repair(transfer: Transfer): Promise<Message> {
    await this.#pinAndVerify(transfer);
    const { term, epoch, meta } = transfer.header.offer;
    const { applier, onRepaired, liftFenceAt } = this.#deps;
    try {
      this.#requireRepairable(transfer.from, meta.lastLogId);
    } catch (error) {
      await discard(transfer);
      throw error;
    }
    applier.hold();
    await applier.whenIdle();
    const appliedBefore = applier.queue.applied;
    try {
      const snapshot = await this.#restoreAndPublish(transfer).catch((error: unknown) => {
        applier.resume(appliedBefore);
        throw error;
      });
      onRepaired(snapshot, transfer.from);
      applier.resume(meta.lastLogId);
      await liftFenceAt(appliedBefore.index, this.#stopping.signal);
    } finally {
      transfer.lease.unpin();
    }
    // The sender of a repair only waits for this response, and does not read `matchIndex`.
    return { type: 'snapshot-response', term, epoch, matchIndex: 0 };
  }

  /**
   * Restores the state from the snapshot, and publishes the snapshot in the store. An in-memory state is restored
   * before the snapshot is published, so that a snapshot that cannot be restored leaves the stored one intact. A
   * durable state is restored afterwards: if the node crashes in between, the next start finds a state that is older
   * than the snapshot and restores it again.
   */
  async #restoreAndPublish({ header, writer }: Transfer): Promise<StoredSnapshot> {
    const { stateMachine, onDifference } = this.#deps;
    const source = { meta: header.offer.meta, codecId: header.snapshot.codecId };
    const restore = (): Promise<void> =>
      restoreWithTimeout({ ...this.#env, stateMachine }, source, writer.chunks(), onDifference);
    await this.#deps.beforeReplace(header.purpose);
    if (!stateMachine.isDurable) {
      await restore();
    }
    const snapshot = await writer.publish();
    if (stateMachine.isDurable) {
      await restore();
    }
    // `keep` concerns only unfinished snapshots, so the published one stays.
    await writer.close({ keep: false });
    return snapshot;
  }

  /** Resolves with the core's response, without a timeout. Rejects if the node stops. */
  #callCore<T>(makeInput: (replyId: number) => Input): Promise<T> {
    const { calls, post } = this.#deps;
    return calls.wait<T>(CORE_DECISION_CALL, { timeoutMs: Number.MAX_SAFE_INTEGER }, ({ id }) => post(makeInput(id)));
  }

  #requireRepairable(from: NodeId, lastLogId: LogId): void {
    const problem = this.#deps.repairProblem(from, lastLogId);
    if (problem !== null) {
      throw new SnapshotError(`node ${this.#env.nodeId} does not take the state of node ${from}: ${problem}`);
    }
  }

  /** Checks the header before anything is written. */
  #requireReadable(header: SnapshotHeader): void {
    if (this.#unreadable?.id === header.offer.meta.id) {
      throw this.#unreadable.error;
    }
    const problem = headerProblem(header, this.#deps.stateMachine.snapshotFormats);
    if (problem !== null) {
      throw this.#rejectPermanently(header, problem);
    }
  }

  /**
   * Rejects the snapshot unless the disk has room to install it. The check runs before any data is sent, and again
   * before the snapshot of a durable state is published. Suppose that a snapshot at index 100 is published, and its
   * restore fills the disk. Every start would find the state older than 100, restore it again, and fail again.
   */
  async #requireSpace(header: SnapshotHeader, { offsetBytes }: SnapshotWriter): Promise<void> {
    const problem = await this.#deps.makeRoom(header.snapshot, offsetBytes);
    if (problem !== null) {
      throw this.#reject(header, problem);
    }
  }

  /**
   * Pins the lease, so that no other snapshot can take over the store, and checks a complete transfer before anything
   * relies on it. On success, the caller must unpin the lease.
   */
  async #pinAndVerify(transfer: Transfer): Promise<void> {
    const { header, writer, lease } = transfer;
    const { meta } = header.offer;
    const problem = transferProblem(transfer);
    if (problem !== null) {
      await discard(transfer);
      throw new SnapshotError(`snapshot ${meta.id} ${problem}`);
    }
    lease.pin();
    try {
      await this.#deps.stateMachine.verify?.(meta, header.snapshot.codecId, writer.chunks());
    } catch (cause) {
      const message = isError(cause) ? cause.message : String(cause);
      // A stop closes the store and the state machine, so the failure says nothing about the snapshot.
      const error = this.#stopping.signal.aborted
        ? new SnapshotError(`snapshot ${meta.id} was not verified: the node is stopping`, cause)
        : this.#rejectPermanently(header, `${message}; ${UPGRADE_HINT}`, cause);
      await discard(transfer);
      throw error;
    }
    if (this.#deps.stateMachine.isDurable) {
      await this.#requireSpace(header, writer).catch(async (error: unknown) => {
        await discard(transfer);
        throw error;
      });
    }
  }

  #rejectPermanently(header: SnapshotHeader, problem: string, cause?: unknown): SnapshotError {
    const error = this.#reject(header, problem, cause);
    this.#unreadable = { id: header.offer.meta.id, error };
    return error;
  }

  #reject(header: SnapshotHeader, problem: string, cause?: unknown): SnapshotError {
    const error = new SnapshotError(`snapshot ${header.offer.meta.id} was rejected: ${problem}`, cause);
    this.#deps.onRejected(header, error);
    return error;
  }
}

function createSink(
  transfer: Transfer,
  meterChunk: (bytes: number) => Promise<void>,
  finish: (transfer: Transfer) => Promise<Message>,
): SnapshotSink {
  const { writer, header } = transfer;
  const { sizeBytes } = header.snapshot;
  const { id } = header.offer.meta;
  let state: 'streaming' | 'finishing' | 'aborted' = 'streaming';
  return {
    offsetBytes: writer.offsetBytes,
    write: async (chunk) => {
      if (state !== 'streaming') {
        throw new SnapshotError(`the transfer of snapshot ${id} has already ended`);
      }
      if (writer.offsetBytes + chunk.byteLength > sizeBytes) {
        throw new SnapshotError(`snapshot ${id} exceeds its announced size of ${sizeBytes} bytes`);
      }
      await meterChunk(chunk.byteLength);
      await writer.write(chunk);
    },
    finish: async () => {
      // `abort` may have closed the writer while the last chunk was being written. Nothing can be installed from it.
      if (state === 'aborted') {
        throw new SnapshotError(`the transfer of snapshot ${id} was aborted`);
      }
      state = 'finishing';
      return await finish(transfer);
    },
    // Once all bytes have arrived, losing the connection does not affect the installation.
    abort: async () => {
      if (state !== 'finishing') {
        state = 'aborted';
        await writer.close({ keep: true });
      }
    },
  };
}

async function discard({ writer, lease }: Transfer): Promise<void> {
  try {
    await writer.close({ keep: false });
  } finally {
    lease.unpin();
  }
}

function headerProblem(
  { offer: { meta }, snapshot }: SnapshotHeader,
  formats: readonly string[] | undefined,
): string | null {
  if (formats !== undefined && !formats.includes(snapshot.codecId)) {
    const remedy = conversionHint(snapshot.codecId, formats) ?? UPGRADE_HINT;
    return `it is in format '${snapshot.codecId}', and this node reads '${formats.join("', '")}'; ${remedy}`;
  }
  if (snapshot.meta.id !== meta.id) {
    return `its header also gives the ID ${snapshot.meta.id}`;
  }
  const rejection = checkMembership(meta.membership.membership);
  return rejection === null ? null : `its membership is invalid (${rejection.code})`;
}

function transferProblem({ writer, header: { snapshot }, lease }: Transfer): string | null {
  if (lease.isRevoked()) {
    return 'was preempted by another snapshot during its transfer';
  }
  if (writer.offsetBytes === snapshot.sizeBytes && writer.checksum === snapshot.checksum) {
    return null;
  }
  return `is corrupt: received ${writer.offsetBytes} of ${snapshot.sizeBytes} bytes, with checksum ${writer.checksum} instead of ${snapshot.checksum}`;
}
