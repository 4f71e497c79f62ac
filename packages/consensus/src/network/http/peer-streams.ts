/** The streams that peers opened, and what they share: turns of the event loop, memory, and answers that are awaited. */

import { BusyError, ConsensusError } from '../../base/errors.ts';
import type { NodeId } from '../../core/ids.ts';
import { isClientId } from '../../ports/network.ts';
import { TURN_BYTES } from './frame-receiver.ts';
import type { RaftServiceConfig } from './options.ts';
import { ServiceReport } from './service-report.ts';

/** A stream, as the others feel it. */
export interface PeerStream {
  readonly from: NodeId;
  /** Bytes of a frame that is not complete, and of answers that the peer has not read. */
  readonly keptBytes: number;
  /** Checks that everything is in order; it is called once a second. */
  look(): void;
  /** Tells the peer why, and ends. */
  refuse(error: Error): void;
  close(): void;
}

export const LOOK_INTERVAL_MS = 1000;

/** So many peers may have all the unanswered requests that are allowed to one. */
const BUSY_PEERS_MAX = 8;

/** Clients may have this part of the streams and of the unanswered requests, so that nodes always get through. */
const CLIENTS_SHARE = 0.875;

const ANSWERS_SHARE = 0.75;

export class PeerStreams {
  /** How many requests of all streams the node works on. */
  unansweredRequests = 0;
  readonly config: RaftServiceConfig;
  readonly report: ServiceReport;
  /** The oldest comes first. */
  readonly #streams = new Set<PeerStream>();
  #isWatched = false;

  constructor(config: RaftServiceConfig) {
    this.config = config;
    this.report = new ServiceReport(config);
  }

  get size(): number {
    return this.#streams.size;
  }

  /** What a stream may take in within one turn. */
  get shareBytes(): number {
    return TURN_BYTES / Math.max(1, this.#streams.size);
  }

  /**
   * Makes room for a stream of this peer. One that comes back may have lost the stream before without a word.
   * @throws BusyError
   */
  makeRoomFor(from: NodeId): void {
    const { maxStreams, maxStreamsPerPeer } = this.config;
    const own = [...this.#streams].filter((stream) => stream.from === from);
    for (const stream of own.slice(0, Math.max(0, own.length + 1 - maxStreamsPerPeer))) {
      stream.refuse(new ConsensusError('UNREACHABLE', `node ${from} has opened another stream since`));
    }
    if (this.#streams.size >= maxStreams * shareOf(from)) {
      throw new BusyError('maxStreams', `${this.#streams.size} streams are open already; retry later`);
    }
  }

  add(stream: PeerStream): void {
    this.#streams.add(stream);
    this.config.observer.count('http.stream.opened', 1);
    this.#watch();
  }

  delete(stream: PeerStream): void {
    this.#streams.delete(stream);
    this.config.observer.count('http.stream.closed', 1);
  }

  /** A stream keeps more than before. When all together keep too much, the one that keeps most ends. */
  limitKept(): void {
    const keptBytes = this.#keptBytes;
    if (keptBytes > this.config.maxQueueBytes) {
      const greediest = [...this.#streams].reduce((most, each) => (each.keptBytes > most.keptBytes ? each : most));
      const what = `frames that are not complete and answers that nobody reads take ${keptBytes} bytes`;
      greediest.refuse(new BusyError('maxQueueBytes', `${what}, most of them for node ${greediest.from}`));
    }
  }

  /**
   * How large an answer on this stream may be. Others can't take the room for its first one. Further ones leave a part to
   * the frames that come in, which would otherwise end this stream.
   */
  roomBytes(stream: PeerStream): number {
    const { maxQueueBytes } = this.config;
    return stream.keptBytes === 0 ? maxQueueBytes : ANSWERS_SHARE * maxQueueBytes - this.#keptBytes;
  }

  /** @throws BusyError when this peer has `unanswered` requests here, or all together have too many */
  limitRequests(from: NodeId, unanswered: number): void {
    const { maxPendingRequests } = this.config;
    const togetherMax = BUSY_PEERS_MAX * maxPendingRequests * shareOf(from);
    if (unanswered > maxPendingRequests || this.unansweredRequests > togetherMax) {
      throw new BusyError('maxPendingRequests', `${this.unansweredRequests} requests are unanswered; retry later`);
    }
  }

  close(): void {
    for (const stream of this.#streams) {
      stream.close();
    }
  }

  get #keptBytes(): number {
    let keptBytes = 0;
    for (const stream of this.#streams) {
      keptBytes += stream.keptBytes;
    }
    return keptBytes;
  }

  #watch(): void {
    if (this.#isWatched || this.#streams.size === 0) {
      return;
    }
    this.#isWatched = true;
    this.config.timers.setTimer(LOOK_INTERVAL_MS, () => {
      this.#isWatched = false;
      for (const stream of this.#streams) {
        stream.look();
      }
      this.#watch();
    });
  }
}

function shareOf(from: NodeId): number {
  return isClientId(from) ? CLIENTS_SHARE : 1;
}
