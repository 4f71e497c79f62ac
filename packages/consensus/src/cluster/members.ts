/** Changes of the membership, with all that makes them safe to call. */

import { checkNodeId, checkNodeIds } from '../base/arguments.ts';
import { CALL_OPTIONS, type CallOptions, Deadline } from '../base/deadline.ts';
import { ConsensusError, IndeterminateError, MembershipError, TimeoutError } from '../base/errors.ts';
import type { OptionNames } from '../base/option-names.ts';
import { retry } from '../base/retry.ts';
import { isNodeId, type NodeId } from '../core/ids.ts';
import {
  type BasicNode,
  isVoter,
  type JsonValue,
  type MembershipChange,
  type StoredMembership,
} from '../core/membership/membership.ts';
import type { ChangeManner } from '../engine/changes.ts';
import { rejectionError } from '../engine/rejection-error.ts';
import type { Runtime } from '../engine/runtime.ts';
import { CHANGE_OPTIONS, type ChangeMembershipOptions } from '../node/raft-calls.ts';
import { Wait } from '../node/wait.ts';
import { isCoreLeader, notLeaderError, waitUntil } from '../rpc/leadership.ts';
import type { RaftMetrics } from '../telemetry/metrics.ts';
import { faultTolerance } from './cluster-view.ts';
import { verifyCandidate } from './handshake.ts';
import { addressProblem, basicNode, checkedMetadata, checkNode, type NodeInfo } from './node-info.ts';

/** Waits until a new learner holds about as much as its leader. */

/**
 * In rounds (thesis §4.2.1): each replicates what the leader holds at its start. The learner has caught up when a round
 * took less than an election timeout: it could be waited for that long if it became a voter now.
 * @throws TimeoutError saying how far it came; it stays a learner and goes on catching up
 */
export async function catchUp(runtime: Runtime, learner: NodeId, budget: Deadline): Promise<void> {
  const { clock, config } = runtime.context;
  let roundStartMs = clock.nowMs();
  let targetIndex = runtime.status.last.index;
  const hasCaughtUp = ({ replication, lastLogIndex }: RaftMetrics): boolean => {
    const status = replication?.get(learner);
    // No leader any more, or no member any more: nothing to wait for.
    if (status === undefined) {
      return true;
    }
    if (status.matchIndex < targetIndex) {
      return false;
    }
    const nowMs = clock.nowMs();
    if (nowMs - roundStartMs < config.electionTimeoutMinMs) {
      return true;
    }
    roundStartMs = nowMs;
    targetIndex = lastLogIndex;
    return status.matchIndex >= targetIndex;
  };
  try {
    const metrics = await new Wait(runtime, budget.rest).metrics(hasCaughtUp, `learner ${learner} to catch up`);
    if (metrics.replication?.has(learner) !== true) {
      throw interrupted(runtime, metrics, learner);
    }
  } catch (error) {
    if (!(error instanceof TimeoutError)) {
      throw budget.afterChange(error, `node ${learner} is a learner now`);
    }
    throw tooSlow(runtime.metrics(), learner, budget.timeoutMs);
  }
}

function tooSlow({ replication, lastLogIndex }: RaftMetrics, learner: NodeId, timeoutMs: number): TimeoutError {
  const status = replication?.get(learner);
  const reach = status?.isReachable === false ? ', and is not reachable' : '';
  const progress = `it holds ${status?.matchIndex ?? 0} of ${lastLogIndex} entries${reach}`;
  const outcome = `${progress}; it is a learner now and goes on catching up: wait for it in the metrics, or remove it`;
  return new TimeoutError(`catching up of node ${learner}`, timeoutMs, outcome);
}

function interrupted(runtime: Runtime, { replication }: RaftMetrics, learner: NodeId): Error {
  if (replication !== null) {
    return new MembershipError(`node ${learner} was removed while it was catching up`);
  }
  const { leaderId, leaderNode } = runtime.leaderHint();
  const reason = `this node lost its leadership while node ${learner}, which is a learner now, was catching up`;
  return new IndeterminateError(reason, { leaderId, leaderNode });
}

export interface AddMemberOptions extends CallOptions {
  /** The application's own data about the node, kept in the membership. Default: what is known, or `null`. */
  readonly metadata?: JsonValue | undefined;
}

export interface AddLearnerOptions extends AddMemberOptions {
  /** Wait until the learner has caught up. Default true. */
  readonly blocking?: boolean | undefined;
}

const ADD_MEMBER_OPTIONS: OptionNames<AddMemberOptions> = { ...CALL_OPTIONS, metadata: true };
const ADD_LEARNER_OPTIONS: OptionNames<AddLearnerOptions> = { ...ADD_MEMBER_OPTIONS, blocking: 'flag?' };
export interface RemoveMemberOptions extends CallOptions, Pick<ChangeManner, 'force'> {}

const REMOVE_OPTIONS: OptionNames<RemoveMemberOptions> = { ...CALL_OPTIONS, force: 'flag?' };

/** @internal */
export class Members {
  readonly #runtime: Runtime;

  constructor(runtime: Runtime) {
    this.#runtime = runtime;
  }

  async addLearner(
    nodeId: NodeId,
    address: string,
    options: AddLearnerOptions,
    metadata?: JsonValue,
  ): Promise<StoredMembership> {
    const budget = this.#budget(options, ADD_LEARNER_OPTIONS);
    const node = { nodeId, address, metadata: options.metadata ?? metadata };
    return await this.#addLearner(node, options.blocking ?? true, budget);
  }

  /** The vote is given in one change that the leader plans itself: concurrent calls don't undo each other. */
  async addVoter(nodeId: NodeId, address: string, options: AddMemberOptions): Promise<void> {
    const budget = this.#budget(options, ADD_MEMBER_OPTIONS);
    await this.#addLearner({ nodeId, address, metadata: options.metadata }, true, budget);
    try {
      await this.#change(budget, () => ({ type: 'add-voter-ids', ids: [nodeId] }));
    } catch (error) {
      throw budget.afterChange(error, `node ${nodeId} is a learner now`);
    }
  }

  async replaceVoters(ids: readonly NodeId[], options: ChangeMembershipOptions): Promise<void> {
    const budget = this.#budget(options, CHANGE_OPTIONS);
    checkNodeIds(ids);
    await this.#change(budget, () => ({ type: 'replace-all-voters', ids }), options);
  }

  async remove(nodeId: NodeId, options: RemoveMemberOptions): Promise<void> {
    checkNodeId(nodeId);
    const makeChange = (): MembershipChange => {
      const { membership } = this.#runtime.status.membership;
      if (isVoter(membership, nodeId)) {
        return { type: 'remove-voters', ids: [nodeId] };
      }
      if (membership.nodes.has(nodeId)) {
        return { type: 'remove-nodes', ids: [nodeId] };
      }
      const members = [...membership.nodes.keys()].join(', ');
      throw new MembershipError(`node ${nodeId} is not a member; the members are ${members}`);
    };
    await this.#change(this.#budget(options, REMOVE_OPTIONS), makeChange, { force: options.force });
  }

  async #addLearner(
    { nodeId, address, metadata }: { nodeId: NodeId; address: string; metadata: JsonValue | undefined },
    isBlocking: boolean,
    budget: Deadline,
  ): Promise<StoredMembership> {
    const runtime = this.#runtime;
    checkNode(runtime.context.network, nodeId, address);
    checkedMetadata(metadata ?? null);
    this.#requireLeader();
    const { instanceId } = await verifyCandidate(runtime, { nodeId, address }, budget);
    const stored = await this.#change(budget, () => {
      const known = runtime.status.membership.membership.nodes.get(nodeId);
      const node = basicNode({ addr: address, metadata: metadata ?? known?.metadata }, instanceId);
      // The node itself said that it is the known member: it may have moved to another address.
      return { type: known === undefined ? 'add-nodes' : 'set-nodes', nodes: new Map([[nodeId, node]]) };
    });
    if (isBlocking && nodeId !== runtime.context.nodeId) {
      await catchUp(runtime, nodeId, budget);
    }
    return stored;
  }

  /**
   * While another change is under way nothing is appended: this one waits for its turn. So it does for members whose
   * answers may only be late.
   */
  async #change(
    budget: Deadline,
    makeChange: () => MembershipChange,
    manner: ChangeManner = {},
  ): Promise<StoredMembership> {
    const runtime = this.#runtime;
    const { clock, config } = runtime.context;
    const patientUntilMs = clock.nowMs() + config.electionTimeoutMaxMs;
    let isForAnswers = false;
    const mayRetry = (error: unknown): boolean => {
      isForAnswers = error instanceof MembershipError && error.rejection?.code === 'no-majority';
      if (isForAnswers) {
        return clock.nowMs() < patientUntilMs;
      }
      return ConsensusError.is(error) && error.code === 'CHANGE_IN_PROGRESS';
    };
    // A node that leads no more says so at once, and does not do it when it leads again.
    const hasNews = (): boolean => !isCoreLeader(runtime) || (!isForAnswers && !runtime.status.isChanging);
    const pause = ({ signal, remainingMs }: Deadline): Promise<boolean> =>
      waitUntil(runtime, hasNews, {
        signal,
        timeoutMs: Math.min(remainingMs, runtime.context.config.heartbeatIntervalMs),
      });
    const stored = await retry(budget, { shouldRetry: mayRetry, pause }, async () => {
      this.#requireLeader();
      return await runtime.group.changes.changeMembership(makeChange(), manner, budget.rest);
    });
    warnIfNoFaultTolerance(runtime);
    return stored;
  }

  #requireLeader(): void {
    if (!isCoreLeader(this.#runtime)) {
      throw notLeaderError(this.#runtime);
    }
  }

  #budget(options: CallOptions, names?: OptionNames<CallOptions>): Deadline {
    const { clock, config } = this.#runtime.context;
    return new Deadline(clock, options, config.proposeTimeoutMs, names);
  }
}

/**
 * Members as users write them, with the store that each node has: a member without one could lose its disk, come back
 * empty, and count as if it still held what it had acknowledged.
 */

/**
 * The change as the leader plans it. Nothing is written meanwhile.
 * @throws NotLeaderError, before anybody is asked
 * @throws MembershipError, UnreachableError, PeerRefusedError
 */
export async function resolveInstanceIds(
  runtime: Runtime,
  change: MembershipChange<NodeInfo>,
  budget: Deadline,
): Promise<MembershipChange> {
  switch (change.type) {
    case 'add-voters':
    case 'add-nodes': {
      const known = membersOf(runtime);
      // The node of a member stays as it is: there is nothing to ask.
      return { type: change.type, nodes: await resolveNodes(runtime, change.nodes, budget, (id) => known.get(id)) };
    }
    case 'set-nodes':
    case 'replace-all-nodes': {
      const known = membersOf(runtime);
      const same = (id: NodeId, { addr }: NodeInfo) => (known.get(id)?.addr === addr ? known.get(id) : undefined);
      return { type: change.type, nodes: await resolveNodes(runtime, change.nodes, budget, same) };
    }
    case 'batch': {
      const changes = await Promise.all(change.changes.map((part) => resolveInstanceIds(runtime, part, budget)));
      return { type: 'batch', changes };
    }
    default:
      return change;
  }
}

type Known = (id: NodeId, info: NodeInfo) => BasicNode | undefined;

/** Asks all of them at once, but for this node and those that are `known`. */
export async function resolveNodes(
  runtime: Runtime,
  nodes: ReadonlyMap<NodeId, NodeInfo>,
  budget: Deadline,
  known: Known = () => undefined,
): Promise<ReadonlyMap<NodeId, BasicNode>> {
  for (const [nodeId, { addr }] of nodes) {
    checkInfo(runtime, nodeId, addr);
  }
  const from = nodes.get(runtime.context.nodeId)?.addr;
  const named = [...nodes].map(async ([nodeId, info]): Promise<[NodeId, BasicNode]> => {
    const { instanceId } =
      nodeId === runtime.context.nodeId
        ? runtime.context.identity.local
        : (known(nodeId, info) ?? (await verifyCandidate(runtime, { nodeId, address: info.addr, from }, budget)));
    return [nodeId, basicNode(info, instanceId)];
  });
  return new Map(await Promise.all(named));
}

function membersOf(runtime: Runtime): ReadonlyMap<NodeId, BasicNode> {
  const { role, membership } = runtime.status;
  const { nodeId, ...hint } = runtime.leaderHint();
  if (role !== 'leader') {
    throw rejectionError({ code: 'not-leader', ...hint }, nodeId);
  }
  return membership.membership.nodes;
}

function checkInfo(runtime: Runtime, nodeId: NodeId, addr: string): void {
  const problem = addressProblem(runtime.context.network, addr);
  const reason = isNodeId(nodeId) ? problem && `the address ${problem}` : 'the id is not a positive safe integer';
  if (reason !== null) {
    throw rejectionError({ code: 'invalid-node', nodeId, reason }, runtime.context.nodeId);
  }
}

/** A word to whoever changed the voters when none of them may fail any more. */

export function warnIfNoFaultTolerance(runtime: Runtime): void {
  const { nodeId, logger, config } = runtime.context;
  const metrics = runtime.metrics();
  const voters = metrics.membership.membership.configs.at(-1) ?? [];
  const spare = faultTolerance(metrics, config);
  if (spare === null || voters.length === 1 || spare > 0) {
    return;
  }
  logger.warn({ nodeId, voters }, 'no further voter may fail: add one, or repair those that do not answer');
}
