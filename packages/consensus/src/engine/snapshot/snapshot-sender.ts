/** Sends a snapshot to peers that need entries which this node has already purged (§7), or that have no data. */

import { whenAborted } from '../../base/abort.ts';
import type { Environment } from '../../base/environment.ts';
import { ConsensusError, SnapshotError } from '../../base/errors.ts';
import type { TimerHandle } from '../../base/ports/clock.ts';
import type { PeerConnection } from '../../base/ports/network.ts';
import type { SnapshotHeader, SnapshotReader, SnapshotStore } from '../../base/ports/snapshot-store.ts';
import { isError } from '../../base/realm.ts';
import type { SnapshotChunk, SnapshotResponse } from '../../codec/rpc/methods.ts';
import { callPeer } from '../../codec/rpc/methods.ts';
import type { Effect } from '../../core/effect.ts';
import type { LogIndex, NodeId, Term } from '../../core/ids.ts';
import type { Input } from '../../core/input.ts';
import type { Message } from '../../core/message.ts';
import { streamSnapshot } from './snapshot-stream.ts';

export interface SnapshotSenderDeps {
  readonly snapshotStore: SnapshotStore;
  readonly connection: (peer: NodeId) => PeerConnection | null;
  /** Builds a snapshot, even if one was already built at the same index. */
  readonly rebuild: () => Promise<unknown>;
  /**
   * Returns the index up to which the log may be purged. A stored snapshot that ends before it is useless, because the
   * log does not continue from it. The stored snapshot is usually that old if the node compacts its log by flushing its
   * state instead of building snapshots.
   */
  readonly snapshotIndex: () => LogIndex;
  /** Returns an index that a snapshot must reach to contain all applied requests; 0 if none was ever applied. */
  readonly changedIndex: () => LogIndex;
  /** True if this node's state has diverged from the majority's. Its snapshots must not be sent. */
  readonly isFenced: () => boolean;
  readonly post: (input: Input) => void;
  readonly onFailed: (peer: NodeId, error: unknown) => void;
}

/** `lacksData`: the peer has no data. `prefersCurrent`: the log after the stored snapshot is long, so build anew. */
type Need = Pick<Extract<Effect, { type: 'send-snapshot' }>, 'lacksData' | 'prefersCurrent'>;

interface Transfer {
  readonly to: NodeId;
  readonly term: Term;
  /** Echoed by the peer, so that the core can ignore a response from before it removed or reset that peer. */
  readonly epoch: number;
  readonly purpose: SnapshotHeader['purpose'];
  /** The snapshot must cover this index. */
  readonly minIndex: LogIndex;
  readonly controller: AbortController;
}

/** How much of a snapshot the leader has sent to a member. */
export interface SnapshotProgress {
  /** The bytes that the member has confirmed. Once it has all of them, it installs the snapshot. */
  readonly receivedBytes: number;
  readonly totalBytes: number;
  /** The average rate since the member's first response in this transfer; 0 until its second. */
  readonly bytesPerSecond: number;
}

export class SnapshotSender {
  readonly #env: Environment;
  readonly #deps: SnapshotSenderDeps;
  readonly #transfers = new Map<NodeId, AbortController>();
  /**
   * The index that the snapshot must cover, for each peer that has no data yet. If a transfer of the snapshot at 100
   * breaks while writes reach 150, the index stays 100, so the retry resumes that snapshot. It expires if the peer
   * stops responding: if the log has reached 1,000,000 when the peer returns, the peer should get a new snapshot, and
   * not all entries since 100.
   */
  readonly #minIndexes = new Map<NodeId, { readonly index: LogIndex; readonly expiresMs: number }>();
  /** The transfers of `sendState`, which do not depend on leadership. */
  readonly #repairs = new Set<AbortController>();
  /** The progress of each transfer that has begun to stream its snapshot. */
  readonly #progress = new WeakMap<AbortController, SnapshotProgress>();

  constructor(env: Environment, deps: SnapshotSenderDeps) {
    this.#env = env;
    this.#deps = deps;
  }

  get isSending(): boolean {
    return this.#transfers.size + this.#repairs.size > 0;
  }

  /** Returns `null` if no snapshot is being streamed to the peer, which includes the time in which it is built. */
  progressOf(peer: NodeId): SnapshotProgress | null {
    const controller = this.#transfers.get(peer);
    return controller === undefined ? null : (this.#progress.get(controller) ?? null);
  }

  /**
   * Builds the snapshot from which a new member will start, unless no request has been applied yet.
   * @throws SnapshotError with the reason if no snapshot can be built
   */
  async prepareFor(peer: NodeId): Promise<void> {
    const minIndex = this.#deps.changedIndex();
    this.#minIndexes.delete(peer);
    for (const [id, { expiresMs }] of this.#minIndexes) {
      const isAbandoned = expiresMs < this.#env.clock.nowMs() && this.#deps.connection(id) === null;
      if (isAbandoned) {
        this.#minIndexes.delete(id);
      }
    }
    if (minIndex === 0) {
      return;
    }
    this.#minIndexes.set(peer, { index: minIndex, expiresMs: Number.POSITIVE_INFINITY });
    try {
      const reader = await this.#openOrBuild(minIndex);
      await reader.close();
      this.#startExpiry(peer);
    } catch (cause) {
      this.#minIndexes.delete(peer);
      const reason = isError(cause) ? cause.message : String(cause);
      throw new SnapshotError(
        `node ${peer} must start from a snapshot, which the leader cannot build: ${reason}`,
        cause,
      );
    }
  }

  /** Sends the snapshot that the core requested, and reports the outcome to the core. */
  send(to: NodeId, term: Term, epoch: number, need: Partial<Need> = {}): void {
    const { lacksData = false, prefersCurrent = false } = need;
    const remembered = this.#minIndexes.get(to);
    let minIndex = remembered?.index ?? 0;
    if (lacksData && (remembered === undefined || this.#env.clock.nowMs() >= remembered.expiresMs)) {
      minIndex = this.#deps.changedIndex();
      this.#minIndexes.set(to, { index: minIndex, expiresMs: Number.POSITIVE_INFINITY });
    }
    if (prefersCurrent) {
      minIndex = this.#deps.changedIndex();
    }
    this.abort(to, 'a newer transfer replaces it');
    this.#start({ to, term, epoch, purpose: 'install', minIndex, controller: new AbortController() });
  }

  /**
   * Sends the newest snapshot to a peer whose state an operator is replacing (`replaceState`), and resolves once the
   * peer has installed it. The core is not involved, so the epoch is unused.
   */
  async sendState(to: NodeId, term: Term, signal: AbortSignal): Promise<void> {
    const controller = new AbortController();
    const stopListening = whenAborted(signal, () => controller.abort(signal.reason));
    this.#repairs.add(controller);
    try {
      await this.#transfer({ to, term, epoch: 0, purpose: 'repair', minIndex: 0, controller });
    } finally {
      stopListening();
      this.#repairs.delete(controller);
    }
  }

  abort(to: NodeId, reason: string): void {
    this.#transfers.get(to)?.abort(stoppedError(to, reason));
  }

  abortAll(reason: string): void {
    this.#minIndexes.clear();
    for (const to of this.#transfers.keys()) {
      this.abort(to, reason);
    }
  }

  /**
   * Lets the peer's entry in `#minIndexes` expire after an election timeout. If the peer responds, the core begins
   * the next transfer sooner, within a heartbeat interval.
   */
  #startExpiry(peer: NodeId): void {
    const { clock, config } = this.#env;
    const remembered = this.#minIndexes.get(peer);
    if (remembered !== undefined) {
      this.#minIndexes.set(peer, { ...remembered, expiresMs: clock.nowMs() + config.electionTimeoutMaxMs });
    }
  }

  #start(transfer: Transfer): void {
    const { to, epoch, controller } = transfer;
    this.#transfers.set(to, controller);
    this.#transfer(transfer)
      .then((message) => {
        this.#minIndexes.delete(to);
        this.#deps.post({ type: 'message', from: to, message, replyId: 0 });
      })
      .catch((error: unknown) => {
        // The failure of a transfer that was replaced says nothing about the current one.
        if (this.#transfers.get(to) === controller) {
          this.#startExpiry(to);
          this.#deps.onFailed(to, error);
          this.#deps.post({ type: 'snapshot-send-failed', to, epoch });
        }
      })
      .finally(() => {
        if (this.#transfers.get(to) === controller) {
          this.#transfers.delete(to);
        }
      });
  }

  async #transfer(transfer: Transfer): Promise<Message> {
    const { to, minIndex } = transfer;
    if (this.#deps.connection(to) === null) {
      throw new SnapshotError(`there is no connection to node ${to}`);
    }
    this.#assertNotFenced();
    const reader = await this.#openOrBuild(minIndex);
    try {
      return await this.#stream(transfer, reader);
    } finally {
      await reader.close();
    }
  }

  #assertNotFenced(): void {
    if (this.#deps.isFenced()) {
      throw new SnapshotError('the state of this node has diverged, so it cannot be sent to a peer');
    }
  }

  /**
   * Streams the snapshot. Retries after a connection failure as long as each attempt makes progress. The peer reports
   * where to resume.
   */
  async #stream({ to, term, epoch, purpose, controller }: Transfer, reader: SnapshotReader): Promise<Message> {
    const { signal } = controller;
    const { snapshot } = reader;
    const header = { purpose, offer: { term, epoch, meta: snapshot.meta }, snapshot };
    const idleTimeout = this.#startIdleTimeout(to, controller);
    const recordProgress = this.#startProgress(controller, snapshot.sizeBytes);
    let arrivedBytes = 0;
    const send = async (chunk: SnapshotChunk): Promise<SnapshotResponse> => {
      this.#assertNotFenced();
      const response = await this.#sendChunk(to, chunk, signal);
      idleTimeout.restart();
      if (response.type === 'snapshot-arrived') {
        arrivedBytes = Math.max(arrivedBytes, response.offsetBytes);
        recordProgress(arrivedBytes);
      }
      return response;
    };
    const chunks = (fromOffset: number): AsyncIterable<Uint8Array> => reader.chunks(fromOffset);
    const maxChunkBytes = this.#env.config.snapshotChunkBytes;
    try {
      for (;;) {
        const bytesBefore = arrivedBytes;
        try {
          return await streamSnapshot({ header, chunks, maxChunkBytes, send });
        } catch (error) {
          const hasProgressed = arrivedBytes > bytesBefore;
          if (signal.aborted || !hasProgressed || !isConnectionFailure(error)) {
            throw error;
          }
          await this.#pause(signal);
        }
      }
    } finally {
      idleTimeout.stop();
    }
  }

  /** Returns a function that records how many bytes the peer has. A resumed transfer begins above 0. */
  #startProgress(controller: AbortController, totalBytes: number): (receivedBytes: number) => void {
    const { clock } = this.#env;
    let first: { readonly bytes: number; readonly atMs: number } | null = null;
    this.#progress.set(controller, { receivedBytes: 0, totalBytes, bytesPerSecond: 0 });
    return (receivedBytes) => {
      const nowMs = clock.nowMs();
      first ??= { bytes: receivedBytes, atMs: nowMs };
      const bytesPerSecond = Math.round((1000 * (receivedBytes - first.bytes)) / Math.max(1, nowMs - first.atMs));
      this.#progress.set(controller, { receivedBytes, totalBytes, bytesPerSecond });
    };
  }

  async #sendChunk(to: NodeId, chunk: SnapshotChunk, signal: AbortSignal): Promise<SnapshotResponse> {
    const { config } = this.#env;
    const { connection } = this.#deps;
    const peerConnection = connection(to);
    if (peerConnection === null) {
      throw new SnapshotError(`the connection to node ${to} was closed`);
    }
    const options = { signal, timeoutMs: config.snapshotTimeoutMs, peerAddr: `node ${to}` };
    return await callPeer(peerConnection, 'snapshot', chunk, options);
  }

  /** Waits one heartbeat interval for the connection to recover, as the core does after a failed transfer. */
  #pause(signal: AbortSignal): Promise<void> {
    const { timers, config } = this.#env;
    return new Promise((resolve, reject) => {
      const onAbort = (): void => {
        timer.cancel();
        reject(signal.reason);
      };
      const timer = timers.setTimer(config.heartbeatIntervalMs, () => {
        signal.removeEventListener('abort', onAbort);
        resolve();
      });
      signal.addEventListener('abort', onAbort, { once: true });
    });
  }

  async #openOrBuild(wantedIndex: LogIndex): Promise<SnapshotReader> {
    // Read the index only once. If it is 100, and a flush raises it to 200 while a snapshot at 150 is being built, that
    // snapshot is still usable: the core keeps the log for a peer that awaits a snapshot.
    const minIndex = Math.max(wantedIndex, this.#deps.snapshotIndex());
    let reader = await this.#openIfUsable(minIndex);
    // Build up to twice, because the first call may join a build that has captured an earlier state.
    let builds = 0;
    while (reader === null && builds < 2) {
      await this.#deps.rebuild();
      builds += 1;
      reader = await this.#openIfUsable(minIndex);
    }
    if (reader === null) {
      throw new SnapshotError('no snapshot covers the entries that the peer lacks, and none could be built');
    }
    return reader;
  }

  /**
   * Opens the stored snapshot. Returns `null` if the stored snapshot is missing or corrupt, or ends before `minIndex`.
   */
  async #openIfUsable(minIndex: LogIndex): Promise<SnapshotReader | null> {
    const reader = await this.#deps.snapshotStore.latest();
    if (reader === null || reader.snapshot.meta.lastLogId.index >= minIndex) {
      return reader;
    }
    await reader.close();
    return null;
  }

  /**
   * Aborts a transfer that makes no progress. The timeout applies to each response, not to the whole transfer, so that
   * a large snapshot can take as long as it needs.
   */
  #startIdleTimeout(to: NodeId, controller: AbortController): { restart: () => void; stop: () => void } {
    const { clock, timers, config } = this.#env;
    const timeoutMs = config.snapshotTimeoutMs;
    let lastMs = clock.nowMs();
    let timer: TimerHandle | null = null;
    const check = (): void => {
      const leftMs = lastMs + timeoutMs - clock.nowMs();
      if (leftMs <= 0) {
        controller.abort(stoppedError(to, `no progress for ${timeoutMs} ms`));
      } else {
        timer = timers.setTimer(leftMs, check);
      }
    };
    check();
    return {
      restart: () => {
        lastMs = clock.nowMs();
      },
      stop: () => timer?.cancel(),
    };
  }
}

function stoppedError(to: NodeId, reason: string): SnapshotError {
  return new SnapshotError(`the snapshot transfer to node ${to} was stopped: ${reason}`);
}

/** True if the connection failed, as opposed to the sender or the receiver. */
function isConnectionFailure(error: unknown): boolean {
  return ConsensusError.is(error) && (error.code === 'UNREACHABLE' || error.code === 'INDETERMINATE');
}
