/** The fixture interface of the network suite, and the helpers that its cases share. */

import type { Entry, Message, Network, PeerConnection, PeerEvents, PeerRequest } from 'zlayer-consensus/ports';
import {
  type AppendRequest,
  type HeartbeatRequest,
  type HeartbeatResponse,
  logId,
  normalEntry,
} from 'zlayer-consensus/ports';
import type { CaseContext } from '../conformance-suite.ts';
import { Journal, RecordingHandler } from './recording-handler.ts';

/** The open network of one node in a {@link NetworkFixture}. */
export interface NetworkEndpoint {
  readonly network: Network;
  /** Stops listening and closes the network. */
  close(): Promise<void>;
}

/** The environment of one network case. Its `close` must release everything that the case left open. */
export interface NetworkFixture extends CaseContext {
  /** Returns an address on which nothing is listening yet. */
  reserveAddr(): Promise<string>;
  /** Opens a node's network, which passes everything that arrives at `addr` to `handler`. */
  listen(addr: string, handler: RecordingHandler): Promise<NetworkEndpoint>;
  /** Returns an address that accepts connections but never responds. */
  hangingAddr(): Promise<string>;
  /** The adapter's limit on the bytes queued for one peer. */
  readonly maxQueueBytes: number;
}

/** Options of {@link networkSuite}. */
export interface NetworkSuiteOptions {
  /** Creates a fixture without any nodes. Called once per case. */
  create(): Promise<NetworkFixture>;
}

/** A listening node in a case. */
export interface TestNode {
  readonly addr: string;
  readonly handler: RecordingHandler;
  readonly network: Network;
  close(): Promise<void>;
}

export async function startNode(fixture: NetworkFixture, handler: RecordingHandler): Promise<TestNode> {
  return await startNodeAt(fixture, await fixture.reserveAddr(), handler);
}

export async function startNodeAt(fixture: NetworkFixture, addr: string, handler: RecordingHandler): Promise<TestNode> {
  const endpoint = await fixture.listen(addr, handler);
  return { addr, handler, network: endpoint.network, close: async () => await endpoint.close() };
}

/** Two nodes, 1 and 2, and a connection from 1 to 2. */
export interface Pair {
  readonly one: TestNode;
  readonly two: TestNode;
  readonly events: RecordingEvents;
  readonly connection: PeerConnection;
}

export async function startPair(fixture: NetworkFixture): Promise<Pair> {
  const one = await startNode(fixture, new RecordingHandler(1));
  const two = await startNode(fixture, new RecordingHandler(2));
  const events = new RecordingEvents();
  const connection = one.network.connect({ nodeId: 2, addr: two.addr, instanceId: 'instance-2' }, events);
  return { one, two, events, connection };
}

export class RecordingEvents implements PeerEvents {
  readonly messages: Journal<Message> = new Journal();
  readonly unreachable: Journal<Error> = new Journal();

  onMessage(message: Message): void {
    this.messages.add(message);
  }

  onUnreachable(error: Error): void {
    this.unreachable.add(error);
  }
}

export function heartbeat(round: number): HeartbeatRequest {
  return {
    type: 'heartbeat-request',
    term: 1,
    epoch: 1,
    round,
    commitIndex: 0,
    leaderCommitIndex: 0,
    acknowledged: { term: 0, index: 0 },
    recovery: null,
    clusterClockMs: 0,
  };
}

export function heartbeatReply(round: number): HeartbeatResponse {
  return {
    type: 'heartbeat-response',
    term: 1,
    epoch: 1,
    round,
    verifiedIndex: 0,
    promiseMs: 1500,
    clockMs: 0,
    recoveryId: 0,
  };
}

/** An append request with `count` entries of `bytesEach` bytes. */
export function append(round: number, count: number, bytesEach: number): AppendRequest {
  const entries: Entry[] = [];
  for (let index = 1; index <= count; index += 1) {
    entries.push(normalEntry(logId(1, index), 1_700_000_000_000, new Uint8Array(bytesEach).fill(index)));
  }
  return {
    type: 'append-request',
    term: 1,
    epoch: 1,
    round,
    prevLogId: logId(0, 0),
    entries,
    commitIndex: 0,
  };
}

/** A small, urgent call. */
export const URGENT_REQUEST: PeerRequest = { method: 'ping', body: new Uint8Array(0), timeoutMs: 5000, isUrgent: true };

/** A call that queues with other bulk data, as writes and snapshot chunks do. */
export function bulkRequest(body: Uint8Array): PeerRequest {
  return { method: 'bulk', body, timeoutMs: 60_000, isUrgent: false };
}

/** A signal that is never aborted. */
export function neverAborted(): AbortSignal {
  return new AbortController().signal;
}
