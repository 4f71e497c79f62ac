/**
 * Streams the cluster's status as newline-delimited JSON, one line per second. A follower fetches the leader's status
 * on demand for each line, so this causes no traffic between nodes while nobody is watching.
 */
import type { ServerResponse } from 'node:http';
import { HttpRejection } from '../adapters/network/http/rejection.ts';
import { ConsensusError, UnreachableError } from '../base/errors.ts';
import type { Role } from '../base/ports/access.ts';
import type { Raft } from '../node/raft/raft.ts';
import {
  type ClusterStatus,
  type Cursor,
  FIRST_CURSOR,
  leaderUpdate,
  type NodeUpdate,
  updateAfter,
} from '../node/service/cluster-status.ts';

/**
 * The leader's status, with its new events and samples. If `status.term` has changed, `history` and `samples` replace
 * the events and samples of all earlier updates.
 */
export interface LeaderUpdate extends NodeUpdate {
  /** The time since `status` was requested, in ms. It grows while no leader responds. */
  readonly ageMs: number;
}

/** One line of the stream. */
export interface StatusUpdate extends NodeUpdate {
  /**
   * The latest status from a leader, which may be this node. `null` if no leader has responded since the stream began.
   */
  readonly leader: LeaderUpdate | null;
  /** Why the leader's status could not be fetched for this line; otherwise `null`. */
  readonly leaderError: string | null;
  /** True if the caller may also change the cluster from the dashboard. */
  readonly mayAct: boolean;
  /** The role of the caller's credential; `null` if it was admitted without one. */
  readonly role: Role | null;
  /** True if the stream's request reached the node over TLS. */
  readonly isTls: boolean;
  /** The names of the endpoints that packages have added below the prefix. */
  readonly endpoints?: readonly string[];
  /** True if the node's application has declared tables. */
  readonly hasTables?: true;
}

const INTERVAL_MS = 1000;

/**
 * The timeouts for fetching the status from the leader, and from a successor that was elected meanwhile. With
 * `INTERVAL_MS`, they must stay below the 5 s after which the dashboard gives up on a silent node.
 */
const LEADER_TIMEOUT_MS = 2000;
const SUCCESSOR_TIMEOUT_MS = 1000;

/** The number of streams that a node serves at a time. Each builds a status per second, and on a follower calls the leader. */
const STATUS_STREAMS_MAX = 256;

/** The open streams of each node, on all of its ports. */
const streamCounts = new WeakMap<object, number>();

interface StreamAccess extends Pick<StatusUpdate, 'mayAct' | 'role'> {
  readonly isWithdrawn: () => boolean;
}

/**
 * Writes status lines to `response`. Resolves when the reader disconnects or loses access, or the node stops. A slow
 * reader receives fewer lines.
 * @throws HttpRejection if the node serves too many streams
 */
export async function streamStatus(
  raft: Raft<unknown, unknown>,
  access: StreamAccess,
  response: ServerResponse,
): Promise<void> {
  const count = streamCounts.get(raft) ?? 0;
  if (count >= STATUS_STREAMS_MAX) {
    const message = `this node already serves ${STATUS_STREAMS_MAX} status streams: close unused dashboards and watches`;
    throw new HttpRejection('not-ready', new Error(message));
  }
  streamCounts.set(raft, count + 1);
  try {
    await writeLines(raft, access, response);
  } finally {
    streamCounts.set(raft, (streamCounts.get(raft) ?? 1) - 1);
  }
}

async function writeLines(
  raft: Raft<unknown, unknown>,
  { mayAct, role, isWithdrawn }: StreamAccess,
  response: ServerResponse,
): Promise<void> {
  const { timers } = raft.runtime.env;
  const { extensions } = raft.runtime;
  // A promise that every line waits for would keep a reaction for each line until the stream ends.
  let wake = (): void => undefined;
  response.once('close', () => wake());
  response.writeHead(200, {
    'content-type': 'application/x-ndjson',
    'cache-control': 'no-store',
    // Otherwise nginx holds the lines back until its buffer is full.
    'x-accel-buffering': 'no',
  });
  const isTls = 'encrypted' in response.req.socket;
  const reader = new StatusReader(raft);
  while (!response.destroyed) {
    const update: StatusUpdate = {
      ...(await reader.next()),
      mayAct,
      role,
      isTls,
      endpoints: [...(extensions.current.groups.endpoints?.keys() ?? [])],
      ...(extensions.current.actions?.has('listTables') === true && { hasTables: true }),
    };
    const isFlowing = response.write(`${JSON.stringify(update)}\n`);
    if (update.status.state === 'shutdown') {
      response.end();
      return;
    }
    const { promise: isTime, resolve } = Promise.withResolvers<void>();
    const timer = timers.setTimer(INTERVAL_MS, resolve);
    const isDrained = isFlowing ? isTime : new Promise<void>((drained) => response.once('drain', drained));
    await new Promise<void>((done) => {
      wake = done;
      void Promise.all([isTime, isDrained]).then(() => done());
      if (response.destroyed) {
        done();
      }
    });
    timer.cancel();
    if (isWithdrawn()) {
      response.destroy();
    }
  }
}

/** Produces the lines of one stream. */
export class StatusReader {
  readonly #raft: Raft<unknown, unknown>;
  #ownCursor = FIRST_CURSOR;
  #leaderCursor = FIRST_CURSOR;
  #leader: { readonly status: ClusterStatus; readonly requestedMs: number } | null = null;
  /** True if the previous line had the leader's current status. */
  #hadLeader = false;

  constructor(raft: Raft<unknown, unknown>) {
    this.#raft = raft;
  }

  async next(): Promise<Omit<StatusUpdate, 'mayAct' | 'role' | 'isTls'>> {
    const { clock } = this.#raft.runtime.env;
    const requestedMs = clock.nowMs();
    let recorded: Omit<NodeUpdate, 'status'> = { history: [], samples: [] };
    let leaderError: string | null = null;
    try {
      const update = await this.#fetchFromLeaderOrSuccessor();
      const isSameTerm = update.status.term === this.#leaderCursor.term;
      this.#leaderCursor = advance(isSameTerm ? this.#leaderCursor : FIRST_CURSOR, update);
      this.#leader = { status: update.status, requestedMs };
      recorded = update;
    } catch (error) {
      if (!ConsensusError.is(error)) {
        throw error;
      }
      leaderError = error.message;
    }
    this.#hadLeader = leaderError === null;
    const own = updateAfter(this.#raft, this.#ownCursor);
    this.#ownCursor = advance(this.#ownCursor, own);
    const leader = this.#leader && {
      ...recorded,
      status: this.#leader.status,
      ageMs: Math.round(clock.nowMs() - this.#leader.requestedMs),
    };
    return { ...own, leader, leaderError };
  }

  /** A line names the current leader, so it must not have the error of a call to the previous one. */
  async #fetchFromLeaderOrSuccessor(): Promise<NodeUpdate> {
    const { runtime } = this.#raft;
    const askedId = runtime.status.leaderId;
    try {
      return await this.#fetchFromLeader(LEADER_TIMEOUT_MS);
    } catch (error) {
      if (runtime.status.leaderId === askedId) {
        throw error;
      }
      return await this.#fetchFromLeader(SUCCESSOR_TIMEOUT_MS);
    }
  }

  async #fetchFromLeader(timeoutMs: number): Promise<NodeUpdate> {
    const { runtime } = this.#raft;
    runtime.assertRunning();
    if (runtime.group.core.isLeader) {
      return leaderUpdate(this.#raft, this.#leaderCursor);
    }
    // Report the loss of the leader at once. While this call waited, the reader would still show a healthy cluster.
    const { leaderId } = runtime.status;
    if (this.#hadLeader && (leaderId === null || runtime.peers.isUnreachable(leaderId))) {
      throw new UnreachableError(null, 'the connection to the leader is lost');
    }
    const limit = { timeoutMs, signal: runtime.env.stopSignal };
    // Safe: a node of this protocol version responds with `leaderUpdate`.
    return (await runtime.forwarder.call('watch', this.#leaderCursor, limit)) as unknown as NodeUpdate;
  }
}

function advance(cursor: Cursor, { status, history, samples }: NodeUpdate): Cursor {
  return {
    term: status.term,
    eventNumber: history.at(-1)?.number ?? cursor.eventNumber,
    sampleNumber: samples.at(-1)?.number ?? cursor.sampleNumber,
  };
}
