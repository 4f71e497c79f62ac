/** A member of the cluster, as the services of the API use it. */
import type { ConsensusNode, Logger, RaftMetrics } from 'zlayer-consensus';
import {
  ChangeQueue,
  type Coordination,
  type CoordinationStateMachine,
  type DoneResponse,
  type Request,
  type Response,
  type SingleRequest,
  type SingleResponse,
} from 'zlayer-coordination';
import { refusal, statusOfWrite } from '../rpc/status.ts';
import { afterThisTurn } from '../system/timers.ts';
import type { ResponseHeader } from '../wire/messages.ts';
import { clusterIdOf } from './member-id.ts';
import { proposePatiently } from './propose-patiently.ts';

/** A request that only tells that it is done has no answer of its own kind. */
type Answer<R extends SingleRequest> = R['type'] extends SingleResponse['type']
  ? Extract<SingleResponse, { readonly type: R['type'] }>
  : DoneResponse;

export interface MemberTimes {
  /** How long a request may take. It outlasts an election: those who ask meanwhile wait, and see no error. */
  readonly requestMs: number;
  /** The shortest time that a lease is granted for: its holder must outlast an election, too. */
  readonly leaseMsMin: number;
  /** How often watches that want it are told the revision, when nothing has happened. */
  readonly progressMs: number;
}

export interface MemberParts {
  readonly keys: Coordination;
  readonly state: CoordinationStateMachine;
  /** Where the state has its files. */
  readonly stateDirectory: string;
  readonly times: MemberTimes;
  readonly logger: Logger;
}

export class Member {
  readonly state: CoordinationStateMachine;
  readonly keys: Coordination;
  readonly node: ConsensusNode<Request, Response>;
  readonly stateDirectory: string;
  readonly times: MemberTimes;
  readonly logger: Logger;
  readonly #changes: ChangeQueue;
  #clusterId: bigint | null = null;
  /** What all answers of a turn tell. */
  #cluster: Omit<ResponseHeader, 'revision'> | null = null;

  constructor({ keys, state, stateDirectory, times, logger }: MemberParts) {
    this.keys = keys;
    this.state = state;
    this.node = keys.node;
    this.stateDirectory = stateDirectory;
    this.times = times;
    this.logger = logger;
    const session = this.node.session();
    const propose = (request: Request, signal?: AbortSignal) =>
      proposePatiently(session, request, { timeoutMs: times.requestMs, signal });
    this.#changes = new ChangeQueue(propose);
  }

  /**
   * Changes the state once, although leaders are lost meanwhile. The signal ends the wait for one: the client has gone
   * on elsewhere, and a late write would undo what it has done there.
   * @throws StatusError when it is refused
   */
  async change<R extends SingleRequest>(request: R, signal?: AbortSignal): Promise<Answer<R>> {
    if (signal !== undefined) {
      // By itself: in an entry it would wait as long as the most patient of the others.
      await this.whenLeaderKnown(signal);
    }
    const response = await this.#changes.propose(request, signal).catch((error: unknown) => {
      throw statusOfWrite(error);
    });
    if (response.type === 'refused') {
      throw refusal(response.code, response.message);
    }
    // A cast: what is not refused has the answer that belongs to it.
    return response as Answer<R>;
  }

  /** Resolves when a leader is known, for a write. @throws StatusError when its time is over before */
  async whenLeaderKnown(signal: AbortSignal): Promise<void> {
    if (this.node.leaderId() === null) {
      await this.node.ensureLinearizable({ timeoutMs: this.times.requestMs, signal }).catch((error: unknown) => {
        throw statusOfWrite(error);
      });
    }
  }

  /** Reads the state: all that was acknowledged before, or with `stale` what this member has. */
  async read<T>(consistency: 'linearizable' | 'stale', query: (state: CoordinationStateMachine) => T): Promise<T> {
    // In a box of its own class: the node copies plain data, which is not needed here.
    const options = { consistency, timeoutMs: this.times.requestMs };
    const { value } = await this.node.read(() => new Box(query(this.state)), options);
    return value;
  }

  header(revision: number = this.state.newestRevision ?? 0): ResponseHeader {
    this.#cluster ??= this.#readCluster();
    return { ...this.#cluster, revision };
  }

  metrics(): RaftMetrics {
    return this.node.metrics();
  }

  #readCluster(): Omit<ResponseHeader, 'revision'> {
    afterThisTurn(() => {
      this.#cluster = null;
    });
    const { currentTerm, clusterId } = this.node.metrics();
    this.#clusterId ??= clusterId === null ? null : clusterIdOf(clusterId);
    return { clusterId: this.#clusterId ?? 0n, memberId: BigInt(this.node.nodeId), raftTerm: currentTerm };
  }
}

class Box<T> {
  readonly value: T;

  constructor(value: T) {
    this.value = value;
  }
}
