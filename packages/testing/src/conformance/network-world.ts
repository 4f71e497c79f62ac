/** What the network suite asks of the adapter under test, and the helpers its cases share. */

import {
  type AppendRequest,
  type HeartbeatRequest,
  type HeartbeatResponse,
  logId,
  normalEntry,
} from 'zlayer-consensus/core';
import type { Entry, Message, Network, PeerConnection, PeerEvents, PeerRequest } from 'zlayer-consensus/ports';
import type { CaseContext } from './conformance-suite.ts';
import { RecordingHandler } from './network-handler.ts';
import { Journal } from './network-journal.ts';

/** One node of a world: its network is open, and what arrives at `addr` goes to its handler. */
export interface NetworkEndpoint {
  readonly network: Network;
  /** Stops listening and closes the network. */
  close(): Promise<void>;
}

/** A fresh surrounding for one case; `close` ends everything that the case left open. */
export interface NetworkWorld extends CaseContext {
  /** An address where nobody listens yet. */
  reserveAddr(): Promise<string>;
  /** Opens the network of a node that is reached at `addr`. */
  listen(addr: string, handler: RecordingHandler): Promise<NetworkEndpoint>;
  /** An address that takes everything and never answers. */
  hangingAddr(): Promise<string>;
  /** How much may wait for one peer. */
  readonly maxQueueBytes: number;
}

/** The networks that are tried. */
export interface NetworkSuiteOptions {
  /** Makes a world without nodes. Called for each case. */
  create(): Promise<NetworkWorld>;
}

/** A listening node of a case. */
export interface TestNode {
  readonly addr: string;
  readonly handler: RecordingHandler;
  readonly network: Network;
  close(): Promise<void>;
}

export async function startNode(world: NetworkWorld, handler: RecordingHandler): Promise<TestNode> {
  return await startNodeAt(world, await world.reserveAddr(), handler);
}

export async function startNodeAt(world: NetworkWorld, addr: string, handler: RecordingHandler): Promise<TestNode> {
  const endpoint = await world.listen(addr, handler);
  return { addr, handler, network: endpoint.network, close: async () => await endpoint.close() };
}

/** Two nodes, 1 and 2, and a connection from 1 to 2. */
export interface Pair {
  readonly one: TestNode;
  readonly two: TestNode;
  readonly events: RecordingEvents;
  readonly connection: PeerConnection;
}

export async function startPair(world: NetworkWorld): Promise<Pair> {
  const one = await startNode(world, new RecordingHandler(1));
  const two = await startNode(world, new RecordingHandler(2));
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

export function heartbeatAnswer(round: number): HeartbeatResponse {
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

/** An append with `count` entries of `bytesEach`. */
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

/** A signal that nobody aborts. */
export function neverAborted(): AbortSignal {
  return new AbortController().signal;
}
