/** Takes a leader's snapshot: to a temporary first, then in the place of state and log. */

import type { Applier } from '../apply/applier.ts';
import { SnapshotError } from '../base/errors.ts';
import type { InstallSnapshotEffect, SnapshotDecision } from '../core/effect.ts';
import type { LogId, NodeId } from '../core/ids.ts';
import type { Input } from '../core/input.ts';
import type { Message, SnapshotMeta } from '../core/message.ts';
import type { CallKind, Calls } from '../engine/calls.ts';
import type { LogCache } from '../engine/log-cache.ts';
import { type PatienceParts, restored } from '../engine/storage-timeout.ts';
import type { LogStore } from '../ports/log-store.ts';
import type { PeerRequest, SnapshotHeader } from '../ports/network.ts';
import type { SnapshotWriter, StoredSnapshot } from '../ports/snapshot-store.ts';
import type { SnapshotSpace } from './fail-stop-snapshots.ts';
import { OfferedSnapshots, type OfferedSnapshotsParts } from './offered-snapshot.ts';
import { SnapshotInbox, type SnapshotReception, type SnapshotSink } from './snapshot-inbox.ts';
import { STATE_ONLY } from './snapshot-sender.ts';
import type { SnapshotAnswer } from './snapshot-stream.ts';

export interface SnapshotReceiverParts extends OfferedSnapshotsParts, PatienceParts {
  readonly snapshotStore: SnapshotSpace;
  readonly logStore: LogStore;
  readonly cache: LogCache;
  readonly applier: Applier;
  readonly calls: Calls;
  readonly post: (input: Input) => void;
  readonly onInstalled: (snapshot: StoredSnapshot, from: NodeId) => void;
  /** Is this node's state known to be wrong, and does its log go on from this entry? */
  readonly mayReplaceState: (lastLogId: LogId) => boolean;
  readonly onStateReplaced: (snapshot: StoredSnapshot, from: NodeId) => void;
}

/** One stream that was accepted. */
interface Stream {
  readonly from: NodeId;
  readonly header: SnapshotHeader;
  readonly writer: SnapshotWriter;
  readonly stream: symbol;
}

interface Received {
  readonly from: NodeId;
  readonly writer: SnapshotWriter;
  readonly codecId: string;
}

const DECISION: CallKind = Object.freeze({ what: 'what becomes of a snapshot' });

export class SnapshotReceiver {
  readonly #parts: SnapshotReceiverParts;
  readonly #offered: OfferedSnapshots;
  readonly #inbox: SnapshotInbox;
  /** Complete and verified, waiting for the core to decide; by snapshot id. */
  readonly #received = new Map<string, Received>();
  /** The stream whose bytes the store keeps: whatever is created after it takes its place there. */
  #stream: symbol | null = null;
  #isInstalling = false;
  /** A complete one is read to see whether it can be. */
  #isReading = false;

  constructor(parts: SnapshotReceiverParts) {
    this.#parts = parts;
    this.#offered = new OfferedSnapshots(parts);
    this.#inbox = new SnapshotInbox({ timers: parts.timers, receive: (from, header) => this.receive(from, header) });
  }

  /** Has a stream begun since the last `tryYield`? */
  get hasPlace(): boolean {
    return this.#stream !== null;
  }

  /** The next piece of a snapshot from a peer. */
  async take(from: NodeId, request: Extract<PeerRequest, { type: 'snapshot' }>): Promise<SnapshotAnswer> {
    return await this.#inbox.take(from, request);
  }

  async stop(): Promise<void> {
    await this.#inbox.stop();
  }

  /** Asks the core before the first byte: an old leader's or an old snapshot is refused. */
  async receive(from: NodeId, header: SnapshotHeader): Promise<SnapshotReception> {
    if (header.offer.epoch === STATE_ONLY) {
      return await this.#receiveState(from, header);
    }
    const verdict = await this.#ask<SnapshotDecision>((replyId) => ({
      type: 'snapshot-offered',
      from,
      offer: header.offer,
      replyId,
    }));
    if (!verdict.accept) {
      return verdict;
    }
    return { accept: true, sink: await this.#begin(from, header, (stream) => this.#finish(stream)) };
  }

  /** Only the state is replaced, by one from which this node's log goes on: nothing that the core knows changes. */
  async #receiveState(from: NodeId, header: SnapshotHeader): Promise<SnapshotReception> {
    const { lastLogId } = header.offer.meta;
    if (!this.#parts.mayReplaceState(lastLogId)) {
      throw new SnapshotError(`a state as of entry ${lastLogId.term}:${lastLogId.index} is of no use here now`);
    }
    return { accept: true, sink: await this.#begin(from, header, (stream) => this.#replaceState(stream)) };
  }

  async #begin(
    from: NodeId,
    header: SnapshotHeader,
    finish: (stream: Stream) => Promise<Message>,
  ): Promise<SnapshotSink> {
    this.#offered.requireReadable(header);
    if (!this.tryYield()) {
      throw new SnapshotError('another snapshot is being installed; retry after it');
    }
    const stream = Symbol(header.offer.meta.id);
    this.#stream = stream;
    const writer = await this.#parts.snapshotStore.create(header.offer.meta, header.snapshot.codecId);
    try {
      await this.#offered.requireRoom(header, writer);
    } catch (error) {
      await writer.close({ keep: true });
      throw error;
    }
    return this.#sink({ from, header, writer, stream }, finish);
  }

  /**
   * Makes room in the store for another snapshot. A stream under way is given up for it, but not one that is complete:
   * it is newer than anything this node could build, and must stay until it is in place.
   */
  tryYield(): boolean {
    if (this.#received.size > 0 || this.#isInstalling || this.#isReading) {
      return false;
    }
    this.#stream = null;
    return true;
  }

  /** The core decided: from now on nothing of the old log is applied, and what it appends follows the snapshot. */
  prepare({ meta, discardLog }: InstallSnapshotEffect): void {
    const { applier, cache } = this.#parts;
    applier.hold();
    if (discardLog) {
      cache.reset(meta.lastLogId.index);
    }
  }

  /** Carries out what the core decided. */
  async install(effect: InstallSnapshotEffect): Promise<void> {
    const { meta, discardLog } = effect;
    const received = this.#received.get(meta.id);
    if (received === undefined) {
      throw new SnapshotError(`snapshot ${meta.id} was to be installed but is not here`);
    }
    this.#received.delete(meta.id);
    this.#isInstalling = true;
    const { logStore, applier, onInstalled } = this.#parts;
    await applier.whenQuiet();
    const snapshot = await this.#takeOver(meta, received.codecId, received.writer);
    if (discardLog) {
      await logStore.truncate(meta.lastLogId.index + 1);
    }
    await logStore.purge(meta.lastLogId);
    onInstalled(snapshot, received.from);
    this.#isInstalling = false;
    applier.resume(meta.lastLogId);
  }

  /**
   * In the place of snapshot and state. A state in memory comes first, so that a snapshot from which it can't be made
   * leaves the stored one as it is. A state on the disk comes second: when a crash comes in between, the start finds a
   * state behind the snapshot, and restores it again.
   */
  async #takeOver(meta: SnapshotMeta, codecId: string, writer: SnapshotWriter): Promise<StoredSnapshot> {
    const { stateMachine } = this.#parts;
    const restore = (): Promise<void> => restored(this.#parts, { meta, codecId }, writer.chunks());
    if (!stateMachine.isDurable) {
      await restore();
    }
    const snapshot = await writer.publish();
    if (stateMachine.isDurable) {
      await restore();
    }
    await writer.close({ keep: false });
    return snapshot;
  }

  #sink(stream: Stream, finish: (stream: Stream) => Promise<Message>): SnapshotSink {
    const { writer, header } = stream;
    const { sizeBytes } = header.snapshot;
    let state: 'streaming' | 'finishing' | 'aborted' = 'streaming';
    return {
      offsetBytes: writer.offsetBytes,
      write: async (chunk) => {
        if (state !== 'streaming') {
          throw new SnapshotError(`the stream of snapshot ${header.offer.meta.id} has ended`);
        }
        if (writer.offsetBytes + chunk.byteLength > sizeBytes) {
          throw new SnapshotError(`it has ${sizeBytes} bytes, not more`);
        }
        await writer.write(chunk);
      },
      finish: async () => {
        // The last bytes and the end of the line may come together: what is closed can't be installed.
        if (state === 'aborted') {
          throw new SnapshotError(`the stream of snapshot ${header.offer.meta.id} broke`);
        }
        state = 'finishing';
        return await finish(stream);
      },
      // All bytes are here once it finishes: a line that breaks then takes nothing away from the installation.
      abort: async () => {
        if (state === 'finishing') {
          return;
        }
        state = 'aborted';
        await writer.close({ keep: true });
      },
    };
  }

  async #requireUsable(stream: Stream): Promise<void> {
    const { header, writer } = stream;
    const problem = this.#problem(stream);
    this.#isReading = true;
    try {
      if (problem !== null) {
        throw new SnapshotError(`snapshot ${header.offer.meta.id} ${problem}`);
      }
      await this.#offered.verify(header, writer);
    } catch (error) {
      await writer.close({ keep: false });
      throw error;
    } finally {
      this.#isReading = false;
    }
  }

  /** What was applied after it is applied again, from this node's log. */
  async #replaceState(stream: Stream): Promise<Message> {
    await this.#requireUsable(stream);
    const { from, writer, header } = stream;
    const { meta, term } = header.offer;
    const { applier, mayReplaceState, onStateReplaced } = this.#parts;
    if (!mayReplaceState(meta.lastLogId)) {
      throw new SnapshotError(`snapshot ${meta.id} came too late`);
    }
    this.#isInstalling = true;
    applier.hold();
    await applier.whenQuiet();
    let applied = applier.queue.applied;
    try {
      const snapshot = await this.#takeOver(meta, header.snapshot.codecId, writer);
      applied = meta.lastLogId;
      onStateReplaced(snapshot, from);
    } finally {
      this.#isInstalling = false;
      applier.resume(applied);
    }
    return { type: 'snapshot-response', term, epoch: STATE_ONLY, matchIndex: 0 };
  }

  async #finish(stream: Stream): Promise<Message> {
    await this.#requireUsable(stream);
    const { from, writer } = stream;
    const { offer, snapshot } = stream.header;
    this.#received.set(offer.meta.id, { from, writer, codecId: snapshot.codecId });
    const answer = await this.#ask<Message>((replyId) => ({ type: 'snapshot-received', from, offer, replyId }));
    // Not wanted any more: the core answered without installing it.
    if (this.#received.delete(offer.meta.id)) {
      await writer.close({ keep: false });
    }
    return answer;
  }

  /** Resolves with the core's answer, whenever that comes; a node that stops gives none. */
  #ask<T>(makeInput: (replyId: number) => Input): Promise<T> {
    const { calls, post } = this.#parts;
    return calls.wait<T>(DECISION, { timeoutMs: Number.MAX_SAFE_INTEGER }, ({ id }) => post(makeInput(id)));
  }

  /** Why what arrived can't be installed; `null` when it can. */
  #problem({ writer, header: { snapshot }, stream }: Stream): string | null {
    if (this.#stream !== stream) {
      return 'gave way to another one while it was streamed';
    }
    if (writer.offsetBytes === snapshot.sizeBytes && writer.checksum === snapshot.checksum) {
      return null;
    }
    return `arrived damaged: ${writer.offsetBytes} of ${snapshot.sizeBytes} bytes, checksum ${writer.checksum} instead of ${snapshot.checksum}`;
  }
}
