/**
 * An awake replica of a group: an ordinary Raft node that shares its host's log and network with other replicas. The
 * group's *kind* is the application code that it runs. *Maintenance* is a call that the host makes for its own
 * purposes, such as a repair.
 */

import type { BasicNode, ConsensusNode, LogIndex, NodeId } from 'zlayer-consensus';
import { BusyError, type JsonValue, NotLeaderError } from 'zlayer-consensus';
import type { ReplicaHandle } from 'zlayer-consensus/extension';
import type { AppliedState, Identity, Message, PeerRequest, StateSnapshot } from 'zlayer-consensus/ports';
import type { AppInstance } from 'zlayer-consensus/toolkit';
import { clientId, Deadline, isVotingStore, mayServe, type TimeLimit } from 'zlayer-consensus/toolkit';
import { areOtherNames, type NameHash } from '../log/name-hash.ts';
import type { GroupId } from '../log/shared-log.ts';
import type { ReplicaId } from './shared-network.ts';
import { StateComparison } from './state-comparison.ts';
import type { StoredWakeTime } from './wake-times.ts';

/** The sender of the calls that a host passes to a replica for a client. */
const CLIENT_ID = clientId(0);

/** The time constant of the moving average of a replica's calls. */
const RATE_WINDOW_MS = 10_000;

/**
 * Returns a replica's entry in the membership of its group. The address is a placeholder, so that all hosts compute the
 * same entry.
 */
export function memberOf(host: NodeId, generation: LogIndex): BasicNode {
  return { addr: `host-${host}`, instanceId: String(generation), metadata: null };
}

/** Adds fields to the metadata of a group's member. */
export function withMetadata(node: BasicNode, fields: Readonly<Record<string, JsonValue>>): BasicNode {
  // Safe: only `memberOf` and this function write that metadata.
  const metadata = node.metadata as Readonly<Record<string, JsonValue>> | null;
  return { ...node, metadata: { ...metadata, ...fields } };
}

/** A view of the whole state, in a format that the state machine's `restore` accepts. */
export interface StateCopy extends Pick<StateSnapshot, 'codecId' | 'chunks' | 'close'> {
  readonly applied: AppliedState;
  /**
   * Checks the state before `chunks` is called. After a crash, `applied` may be 10 while the state already has the
   * changes of request 11. A *forced* backup, which is made without a quorum, includes the log after `applied`, and
   * passes its requests as `laterRequests`. For any other backup, they are empty.
   * @throws SnapshotError if `laterRequests` do not account for such changes
   */
  readonly verify?: (laterRequests: Iterable<unknown>) => void;
}

/** The state machine of one replica. */
export interface KindInstance<View = unknown> extends AppInstance<View, unknown> {
  /** Opens the state for a backup. It is required if the snapshots hold only a log position (`IN_PLACE_FORMAT`). */
  readonly copyState?: () => Promise<StateCopy>;
}

interface ReplicaParts {
  readonly nameHash: NameHash;
  readonly handle: ReplicaHandle;
  readonly instance: KindInstance;
  readonly isFull: () => boolean;
  readonly wakeTime: StoredWakeTime;
}

export class Replica implements ReplicaId {
  readonly group: GroupId;
  readonly generation: LogIndex;
  readonly nameHash: NameHash;
  /** The replica's node, including the methods that the group's kind has attached to it. */
  readonly node: ConsensusNode<unknown, unknown>;
  readonly handle: ReplicaHandle;
  readonly copyState: KindInstance['copyState'];
  /** Compares the checksum of the state with those of the other replicas. */
  readonly comparison: StateComparison;
  /** True if a timer cannot fire because the state is above its `maxBytes`. */
  readonly isFull: () => boolean;
  readonly wakeTime: StoredWakeTime;
  /** The applied index at the last call of `onSaveAttempt`. */
  #saveAttemptIndex: LogIndex = 0;
  /** The monotonic time at which a call last began or ended here, or arrived from a peer. */
  #lastUsedMs: number;
  #lastContactMs: number | null = null;
  #userCount = 0;
  /** How the replica has been used since it woke. */
  #use: 'nothing' | 'maintenance' | 'calls' = 'nothing';
  /** An exponentially decaying count of the calls, as of the time `#lastUsedMs`. */
  #recentCalls = 0;

  constructor({ group, generation }: ReplicaId, { nameHash, handle, instance, isFull, wakeTime }: ReplicaParts) {
    this.isFull = isFull;
    this.wakeTime = wakeTime;
    this.group = group;
    this.generation = generation;
    this.nameHash = nameHash;
    this.node = instance.attach(handle.node);
    this.handle = handle;
    this.comparison = new StateComparison(handle);
    this.copyState = instance.copyState;
    this.#lastUsedMs = this.handle.env.clock.nowMs();
    handle.extend({ groups: { checkProposal: () => this.assertNotSealed() } });
  }

  /** False if `id` means another replica of this group, or another group with the same ID. */
  is({ generation, nameHash }: ReplicaId): boolean {
    return generation === this.generation && !areOtherNames(nameHash, this.nameHash);
  }

  get isInUse(): boolean {
    return this.#userCount > 0;
  }

  /**
   * The time of the last message from a leader. Before the first message, it is the time at which the replica began to
   * wait for a leader. `null` while the replica has neither received a message nor campaigned.
   */
  get lastContactMs(): number | null {
    return this.#lastContactMs;
  }

  /**
   * The time of the last call or of the last message from a leader. Suppose that leader A serves calls for an hour and
   * fails. Its successor B has seen none of those calls, and without the messages would hibernate the busy group.
   */
  get lastActiveMs(): number {
    return Math.max(this.#lastUsedMs, this.#lastContactMs ?? Number.NEGATIVE_INFINITY);
  }

  /** True if the replica has applied nothing since the last call of `onSaveAttempt`. */
  get hasTriedToSave(): boolean {
    return this.#saveAttemptIndex === this.handle.appliedLogId.index;
  }

  /** True if the state has a checksum, and requests may have changed the state. */
  get hasRequestsToCompare(): boolean {
    return this.handle.hasChecksum && this.handle.lastRequestIndex > 0;
  }

  get hasLeader(): boolean {
    return this.handle.leaderId !== null;
  }

  /** True if only maintenance has used the replica since it woke, so that no further call is to be expected. */
  get isOnlyMaintained(): boolean {
    return this.#use === 'maintenance';
  }

  /** The rate of the calls that have ended here, as an exponential moving average. */
  get callsPerSecond(): number {
    return (1000 * this.#recentCallsAt(this.handle.env.clock.nowMs())) / RATE_WINDOW_MS;
  }

  /** False while the replica is being added to its group, and once it knows that it was removed. */
  get isVoter(): boolean {
    const { membership, nodeId } = this.handle.status;
    return isVotingStore(membership.membership, nodeId, String(this.generation));
  }

  /** True if the replica serves no calls, because its state has differed from the majority's or is being replaced. */
  get isFenced(): boolean {
    return !mayServe(this.handle.verdict);
  }

  /** True if the log contains the entry that closes the group for its deletion (see `seal`), committed or not. */
  get isSealed(): boolean {
    for (const { metadata } of this.handle.status.membership.membership.nodes.values()) {
      if (metadata !== null && Object(metadata)['isSealed'] === true) {
        return true;
      }
    }
    return false;
  }

  /** Keeps the group awake until `release` is called. */
  retain(): void {
    this.#userCount += 1;
  }

  release(isMaintenance = false): void {
    this.#userCount -= 1;
    this.onCall(isMaintenance);
  }

  /** Records calls, which delay the hibernation of the group. */
  onCall(isMaintenance = false, count = 1): void {
    const nowMs = this.handle.env.clock.nowMs();
    this.#recentCalls = this.#recentCallsAt(nowMs);
    this.#lastUsedMs = nowMs;
    if (!isMaintenance) {
      this.#recentCalls += count;
      this.#use = 'calls';
    } else if (this.#use === 'nothing') {
      this.#use = 'maintenance';
    }
  }

  /**
   * Records a message from a peer. If a leader's messages still arrive long after this replica was last used, the leader
   * is probably serving calls. The replica then no longer counts as used only for maintenance.
   */
  onMessage({ type }: Message): void {
    const { clock, config } = this.handle.env;
    const isFromLeader = type === 'heartbeat-request' || type === 'append-request';
    if (!isFromLeader) {
      this.#lastContactMs ??= clock.nowMs();
      return;
    }
    this.#lastContactMs = clock.nowMs();
    if (this.#lastContactMs - this.#lastUsedMs > config.electionTimeoutMaxMs) {
      this.#use = 'calls';
    }
  }

  /** Records that the replica, which has no leader, tries to build a snapshot before it stops. */
  onSaveAttempt(): void {
    this.#saveAttemptIndex = this.handle.appliedLogId.index;
  }

  /**
   * Starts an election at once if the group has just woken, and records in `lastContactMs` that the wait for a leader
   * has begun. Call it for every call that needs a leader.
   */
  campaign(): void {
    this.#lastContactMs ??= this.#lastUsedMs;
    this.handle.campaign();
  }

  /**
   * Throws if the group is being deleted. The leader calls this before it appends a request. A read must call it after
   * it has read the state, because the deletion may begin while the read waits.
   * @throws BusyError (`deletion`)
   */
  assertNotSealed(): void {
    if (this.isSealed) {
      throw new BusyError('deletion', 'the group is being deleted');
    }
  }

  /**
   * Waits for at most one election timeout until a leader is known. After that, the caller should try another replica,
   * because this replica may be partitioned, or may not know that it was removed.
   * @throws NotLeaderError
   */
  async waitForLeader({ signal, timeoutMs }: TimeLimit): Promise<void> {
    const { handle } = this;
    const limit = { signal, timeoutMs: Math.min(timeoutMs, handle.env.config.electionTimeoutMaxMs) };
    const isLeaderKnown = await handle.waitUntil(() => this.hasLeader, limit);
    if (!isLeaderKnown) {
      throw handle.notLeader();
    }
  }

  /**
   * Waits until the replica runs the active request version of its kind. After a limited time it returns anyway, so
   * that reads continue even if the leader cannot append the entry that activates the version. Writes do not depend on
   * this wait: a leader that knows of the new version rejects writes until that version is activated.
   * @throws ConsensusError (`MIGRATION_FAILED`)
   */
  async waitForVersion({ signal, timeoutMs }: TimeLimit): Promise<void> {
    const { handle } = this;
    const limit = { signal, timeoutMs: Math.min(Math.ceil(timeoutMs / 2), handle.env.config.electionTimeoutMaxMs) };
    handle.activateVersion();
    await handle.waitUntil(() => !handle.needsActivation || this.isSealed || handle.migrationError !== null, limit);
    if (handle.migrationError !== null && !this.isSealed) {
      throw handle.migrationError;
    }
  }

  /**
   * Waits like `waitForLeader`, and checks that this replica is the leader.
   * @throws NotLeaderError, which names the leader if one is known
   */
  async requireLeader(limit: TimeLimit): Promise<void> {
    await this.waitForLeader(limit);
    if (!this.handle.isLeader) {
      throw this.handle.notLeader();
    }
  }

  /**
   * Makes the group reject all later calls. The seal is a membership entry, so it works with any state machine, and
   * every later leader has it. Idempotent.
   * @throws NotLeaderError, and the errors of a membership change
   */
  async seal(limit: TimeLimit): Promise<void> {
    const { handle } = this;
    const deadline = this.#deadline(limit);
    await this.requireLeader(limit);
    // The read waits until the leader has committed an entry of its term, which a membership change requires.
    await this.node.ensureLinearizable(deadline.rest);
    const { nodes } = handle.status.membership.membership;
    const sealed = [...nodes].map(([id, node]): [NodeId, BasicNode] => [id, withMetadata(node, { isSealed: true })]);
    await handle.changeMembership({ type: 'set-nodes', nodes: new Map(sealed) }, deadline.rest);
  }

  /**
   * Handles a client's `propose` or `query` call, and returns the response. A host has already validated and authorized
   * the call.
   */
  async handleCall(request: PeerRequest, identity: Identity, limit: TimeLimit): Promise<Uint8Array> {
    const { handle } = this;
    const deadline = this.#deadline(limit);
    const options = { signal: limit.signal ?? handle.env.stopSignal, caller: { identity, isAnonymous: false } };
    const attempt = (): Promise<Uint8Array> =>
      handle.handleCall(CLIENT_ID, { ...request, timeoutMs: deadline.rest.timeoutMs }, { ...options, isChecked: true });
    if (request.method === 'propose') {
      // A replica that is no voter, or is fenced, passes the error on, so that the caller tries another replica.
      const shouldRetry = (error: unknown): boolean =>
        error instanceof NotLeaderError && this.isVoter && !this.isFenced;
      return await handle.retryOnLeader(deadline, attempt, shouldRetry);
    }
    const response = await attempt();
    this.assertNotSealed();
    return response;
  }

  #recentCallsAt(nowMs: number): number {
    const elapsedMs = Math.max(0, nowMs - this.#lastUsedMs);
    return this.#recentCalls * Math.exp(-elapsedMs / RATE_WINDOW_MS);
  }

  #deadline({ signal, timeoutMs }: TimeLimit): Deadline {
    return new Deadline(this.handle.env.clock, { signal }, timeoutMs);
  }
}
