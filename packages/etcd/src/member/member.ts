/** The local member, as the gRPC services use it: reads, writes and response headers. */

import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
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
import { rejection, statusOfWrite } from '../rpc/status.ts';
import { afterThisTick } from '../system/timers.ts';
import type { ResponseHeader } from '../wire/messages.ts';
import { clusterIdOf } from './member-id.ts';
import { type ListedMember, listedIdOf, type MemberRecord, membersOf } from './member-list.ts';

/** The response type of a request. Requests without a response type of their own return a `DoneResponse`. */
type ResponseTo<R extends SingleRequest> = R['type'] extends SingleResponse['type']
  ? Extract<SingleResponse, { readonly type: R['type'] }>
  : DoneResponse;

/** The lists that this package replicates outside the key space, by name. */
interface Settings {
  readonly members: readonly MemberRecord[];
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
  readonly keys: Coordination;
  readonly state: CoordinationStateMachine;
  /** The directory of the state machine's files. */
  readonly stateDirectory: string;
  readonly times: MemberTimeouts;
  readonly logger: Logger;
}

export class Member {
  readonly state: CoordinationStateMachine;
  readonly keys: Coordination;
  readonly node: ConsensusNode<Request, Response>;
  readonly stateDirectory: string;
  readonly times: MemberTimeouts;
  readonly logger: Logger;
  readonly #changes: ChangeQueue;
  #clusterId: bigint | null = null;
  #id: bigint | null = null;
  /** The header fields that all responses of one event-loop tick share. */
  #sharedHeader: Omit<ResponseHeader, 'revision'> | null = null;

  constructor({ keys, state, stateDirectory, times, logger }: MemberDeps) {
    this.keys = keys;
    this.state = state;
    this.node = keys.node;
    this.stateDirectory = stateDirectory;
    this.times = times;
    this.logger = logger;
    const session = this.node.session();
    const propose = (request: Request, signal?: AbortSignal) =>
      session.propose(request, { timeoutMs: times.requestMs, signal });
    this.#changes = new ChangeQueue(propose);
  }

  /**
   * Applies a write at most once, even if it is retried across leader changes. After a timeout, the write may or may
   * not have been applied. Aborting `signal` cancels a write that is still waiting for a leader: the client may have
   * switched to another member, and a late write could overwrite what it wrote there.
   * @throws StatusError if the write is rejected or times out
   */
  async change<R extends SingleRequest>(request: R, signal?: AbortSignal): Promise<ResponseTo<R>> {
    if (signal !== undefined) {
      // Wait for a leader before the write joins a batch, which is cancelled only when all of its callers have aborted.
      await this.whenLeaderKnown(signal);
    }
    const response = await this.#propose(request, signal);
    if (response.type === 'rejected') {
      throw rejection(response.code, response.message);
    }
    // Safe: a response that is not a rejection has the type of its request.
    return response as ResponseTo<R>;
  }

  /** Returns a setting from this member's current state. */
  setting<Name extends keyof Settings>(name: Name): Settings[Name] {
    // Safe: only `changeSetting` writes settings.
    return (this.state.setting(name).value ?? []) as Settings[Name];
  }

  /**
   * Replaces a setting atomically. `compute` runs after a linearizable read, and again whenever another change of the
   * setting came first. An unchanged value is not written.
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
      const response = request && (await this.#propose(request));
      if (response?.type !== 'rejected') {
        return;
      }
      if (response.code !== 'SETTING_CHANGED') {
        throw rejection(response.code, response.message);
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
        throw statusOfWrite(error);
      });
    }
  }

  /** Runs a query linearizably, or with `stale` on this member's current state. */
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
      throw statusOfWrite(error);
    });
  }

  #readSharedHeader(): Omit<ResponseHeader, 'revision'> {
    afterThisTick(() => {
      this.#sharedHeader = null;
    });
    const { currentTerm, clusterId } = this.node.metrics();
    this.#clusterId ??= clusterId === null ? null : clusterIdOf(clusterId);
    return { clusterId: this.#clusterId ?? 0n, memberId: this.id, raftTerm: currentTerm };
  }
}

/** True once a member has applied a membership that includes it, and thus the earlier record that holds its ID. */
export function hasAppliedJoin({ id, lastApplied, committedMembership }: RaftMetrics): boolean {
  return committedMembership.membership.nodes.has(id) && lastApplied.index >= committedMembership.logId.index;
}

class Box<T> {
  readonly value: T;

  constructor(value: T) {
    this.value = value;
  }
}

/** Returns the total size of the files under a directory. */
export async function fileBytesIn(directory: string): Promise<number> {
  const entries = await readdir(directory, { recursive: true, withFileTypes: true });
  const sizes = entries.map(async (entry) => {
    // A file that was removed since the listing counts as empty.
    const { size } = await stat(join(entry.parentPath, entry.name)).catch(() => ({ size: 0 }));
    return entry.isFile() ? size : 0;
  });
  return (await Promise.all(sizes)).reduce((sum, size) => sum + size, 0);
}
