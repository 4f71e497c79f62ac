/** The local member, as the gRPC services use it: reads, writes and response headers. */

import { isDeepStrictEqual } from 'node:util';
import type { ConsensusNode, Logger, RaftMetrics } from 'zlayer-consensus';
import { systemClock } from 'zlayer-consensus/toolkit';
import type { Coordination } from 'zlayer-coordination';
import {
  ChangeQueue,
  type CoordinationStateMachine,
  type DoneResponse,
  type Request,
  type Response,
  type SingleRequest,
  type SingleResponse,
} from 'zlayer-coordination/store';
import { rejection, statusOfWrite } from '../grpc/status.ts';
import { afterThisTick } from '../system/timers.ts';
import type { ResponseHeader } from '../wire/messages.ts';
import { type AuthState, NO_AUTH } from './auth/auth-state.ts';
import { type TokenExtensions, withExtended } from './auth/tokens.ts';
import { type Database, DatabaseSpace } from './database-space.ts';
import { clusterIdOf } from './member-id.ts';
import { type ListedMember, listedIdOf, type MemberRecord, membersOf } from './member-list.ts';

/** The response type of a request. Requests without a response type of their own return a `DoneResponse`. */
export type ResponseTo<R extends SingleRequest> = R['type'] extends SingleResponse['type']
  ? Extract<SingleResponse, { readonly type: R['type'] }>
  : DoneResponse;

/** The values that this package replicates outside the key space, by name. */
interface Settings {
  readonly members: readonly MemberRecord[];
  /** The IDs of the members for which the NOSPACE alarm is raised. */
  readonly alarms: readonly bigint[];
  readonly auth: AuthState;
  readonly tokens: TokenExtensions;
}

const FIRST_SETTINGS: Settings = { members: [], alarms: [], auth: NO_AUTH, tokens: {} };

/** The client on whose behalf a write is made. */
export interface Caller {
  /** Aborts when the client cancels the call. */
  readonly signal?: AbortSignal;
  /**
   * Checks the request again, against this member's current users and roles.
   * @param message A message to check instead of the request. A handler passes it if the required permission depends on
   * the keys or leases that the handler has found.
   * @throws StatusError if it is denied
   */
  readonly authorize?: ((message?: object) => void) | undefined;
}

export interface MemberTimeouts {
  /** The request timeout. It is longer than an election, so a leader change causes latency rather than errors. */
  readonly requestMs: number;
  /** The minimum lease TTL, which lets a lease survive an election. */
  readonly leaseMsMin: number;
  /** The interval between progress notifications for idle watches. */
  readonly progressMs: number;
}

export interface MemberDeps {
  readonly node: ConsensusNode<Request, Response>;
  readonly keys: Coordination;
  readonly state: CoordinationStateMachine;
  readonly database: Database;
  readonly times: MemberTimeouts;
  readonly logger: Logger;
}

export class Member {
  readonly state: CoordinationStateMachine;
  readonly keys: Coordination;
  readonly node: ConsensusNode<Request, Response>;
  readonly space: DatabaseSpace;
  /**
   * For each node ID, the number of seconds in which this member was the leader and could not reach that node. It is
   * sampled once per second.
   */
  readonly sendFailures: Map<number, number> = new Map();
  /** The monotonic time at which this member started, or was last seen without a leader. */
  leaderlessAtMs: number = systemClock.nowMs();
  readonly times: MemberTimeouts;
  readonly logger: Logger;
  readonly #changes: ChangeQueue;
  #clusterId: bigint | null = null;
  #id: bigint | null = null;
  /** The IDs of the auth tokens whose lifetime is being extended, or is waiting to be extended. */
  readonly #dueTokens = new Set<string>();
  #failedWrites = 0;
  /** The header fields that all responses of one event-loop tick share. */
  #sharedHeader: Omit<ResponseHeader, 'revision'> | null = null;

  constructor({ node, keys, state, database, times, logger }: MemberDeps) {
    this.keys = keys;
    this.state = state;
    this.node = node;
    this.space = new DatabaseSpace(this, database);
    this.times = times;
    this.logger = logger;
    const session = this.node.session();
    const propose = (request: Request, signal?: AbortSignal) =>
      session.propose(request, { timeoutMs: times.requestMs, signal });
    this.#changes = new ChangeQueue(propose);
  }

  /**
   * Applies a write at most once, even if it is retried across leader changes. After a timeout, the write may or may
   * not have been applied. The caller's signal cancels a write that is still waiting for a leader: the client may have
   * switched to another member, and a late write could overwrite what the client has written through that member.
   *
   * Permissions and alarms are checked before a caller's write is proposed. If they are different when the write's
   * entry is applied, perhaps because this member lagged, the store rejects the entry. The write is then checked and
   * proposed again.
   * @throws StatusError if the write is rejected or times out
   */
  async change<R extends SingleRequest>(request: R, { signal, authorize }: Caller = {}): Promise<ResponseTo<R>> {
    if (signal !== undefined) {
      // Wait for a leader before the write joins a batch. After that, this caller alone can no longer cancel the write:
      // a batch is cancelled only when all of its callers have aborted.
      await this.whenLeaderKnown(signal);
    }
    for (;;) {
      const { settingsVersion } = this.state;
      authorize?.();
      if (this.space.mayReject(request)) {
        await this.space.check();
      }
      const proposed = authorize === undefined ? request : { ...request, settingsVersion };
      const response = await this.#propose(proposed, signal);
      if (response.type !== 'rejected') {
        // Safe: a response that is not a rejection has the type of its request.
        return response as ResponseTo<R>;
      }
      if (response.code !== 'SETTING_CHANGED') {
        throw rejection(response.code, response.message);
      }
      await this.read('linearizable', () => null);
    }
  }

  /** Returns a setting from this member's current state. */
  setting<Name extends keyof Settings>(name: Name): Settings[Name] {
    // Safe: only `changeSetting` writes settings.
    return (this.state.setting(name).value ?? FIRST_SETTINGS[name]) as Settings[Name];
  }

  /**
   * Replaces a setting atomically. `compute` runs after a linearizable read, and runs again if a concurrent change of
   * the setting is applied first. An unchanged value is not written.
   * @throws StatusError if the write times out, and the errors of `compute`
   */
  async changeSetting<Name extends keyof Settings>(name: Name, compute: () => Settings[Name]): Promise<void> {
    for (;;) {
      const request = await this.read('linearizable', (state) => {
        const value = compute();
        const { version } = state.setting(name);
        return isDeepStrictEqual(value, this.setting(name))
          ? null
          : ({ type: 'setting', name, version, value } as const);
      });
      if (request === null) {
        return;
      }
      const response = await this.#propose(request);
      if (response.type !== 'rejected') {
        return;
      }
      if (response.code !== 'SETTING_CHANGED') {
        throw rejection(response.code, response.message);
      }
    }
  }

  /**
   * Extends an auth token's lifetime with a replicated write in the background. Extensions that are requested during
   * that write are combined into the next write.
   */
  extendToken(id: string): void {
    const isIdle = this.#dueTokens.size === 0;
    this.#dueTokens.add(id);
    if (isIdle) {
      void this.#extendTokens();
    }
  }

  async #extendTokens(): Promise<void> {
    while (this.#dueTokens.size > 0) {
      const ids = [...this.#dueTokens];
      try {
        await this.changeSetting('tokens', () => withExtended(this.setting('tokens'), ids, systemClock.wallMs()));
      } catch (error) {
        this.logger.warn({}, `failed to extend ${ids.length} auth tokens; their next use retries it: ${String(error)}`);
      }
      for (const id of ids) {
        this.#dueTokens.delete(id);
      }
    }
  }

  /** Returns the member list as this member knows it. */
  members(): readonly ListedMember[] {
    return membersOf(this.metrics(), this.setting('members'));
  }

  /** This member's ID in the member list. */
  get id(): bigint {
    if (this.#id !== null) {
      return this.#id;
    }
    const id = listedIdOf(this.members(), this.node.nodeId);
    this.#id = hasAppliedJoin(this.metrics()) ? id : null;
    return id;
  }

  /** The number of writes that failed without a response from the store, for example by a timeout. */
  get failedWrites(): number {
    return this.#failedWrites;
  }

  get isLearner(): boolean {
    return this.node.learnerIds().includes(this.node.nodeId);
  }

  /**
   * Resolves when a leader is known.
   * @throws StatusError if the wait fails; `DEADLINE_EXCEEDED` after the request timeout, as for a write
   */
  async whenLeaderKnown(signal: AbortSignal): Promise<void> {
    if (this.node.leaderId() === null) {
      await this.node.ensureLinearizable({ timeoutMs: this.times.requestMs, signal }).catch((error: unknown) => {
        this.#failedWrites += 1;
        throw statusOfWrite(error);
      });
    }
  }

  /** Runs a query on this member's state. With `linearizable`, the member first catches up with the leader. */
  async read<T>(consistency: 'linearizable' | 'stale', query: (state: CoordinationStateMachine) => T): Promise<T> {
    // `node.read` copies a result that is plain data, but not a class instance. `Box` avoids that unneeded copy.
    const options = { consistency, timeoutMs: this.times.requestMs };
    const { value } = await this.node.read(() => new Box(query(this.state)), options);
    return value;
  }

  header(revision: number = this.state.newestRevision ?? 0): ResponseHeader {
    this.#sharedHeader ??= this.#readSharedHeader();
    return { ...this.#sharedHeader, revision };
  }

  metrics(): RaftMetrics {
    return this.node.metrics();
  }

  #propose(request: SingleRequest, signal?: AbortSignal): Promise<SingleResponse> {
    return this.#changes.propose(request, signal).catch((error: unknown) => {
      this.#failedWrites += 1;
      throw statusOfWrite(error);
    });
  }

  #readSharedHeader(): Omit<ResponseHeader, 'revision'> {
    afterThisTick(() => {
      this.#sharedHeader = null;
    });
    const { currentTerm, clusterId } = this.node.metrics();
    if (clusterId !== null) {
      this.#clusterId ??= clusterIdOf(clusterId);
    }
    return { clusterId: this.#clusterId ?? 0n, memberId: this.id, raftTerm: currentTerm };
  }
}

/**
 * True once a member has applied a membership that includes it. It has then also applied the earlier `MemberAdd`
 * record, which holds its ID in the member list.
 */
export function hasAppliedJoin({ id, lastApplied, committedMembership }: RaftMetrics): boolean {
  return committedMembership.membership.nodes.has(id) && lastApplied.index >= committedMembership.logId.index;
}

class Box<T> {
  readonly value: T;

  constructor(value: T) {
    this.value = value;
  }
}
