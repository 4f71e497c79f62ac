/** Changes of the membership, with all that makes them safe to call. */

import { checkNodeId, checkNodeIds } from '../base/arguments.ts';
import { CALL_OPTIONS, CallBudget, type CallOptions } from '../base/call-options.ts';
import { ConsensusError, MembershipError } from '../base/errors.ts';
import type { OptionNames } from '../base/option-names.ts';
import type { NodeId } from '../core/ids.ts';
import type { MembershipChange } from '../core/membership/change.ts';
import { isVoter, type JsonValue, type StoredMembership } from '../core/membership/membership.ts';
import type { ChangeManner } from '../engine/changes.ts';
import type { Runtime } from '../engine/runtime.ts';
import { CHANGE_OPTIONS, type ChangeMembershipOptions } from '../node/raft-calls.ts';
import { isCoreLeader, notLeaderError } from '../rpc/leadership.ts';
import { retry } from '../rpc/retry.ts';
import { checkAdmission } from './admission-check.ts';
import { catchUp } from './learner-catch-up.ts';
import { checkedMetadata } from './metadata.ts';
import { basicNode, checkNode } from './node-info.ts';
import { reportSpareVoters } from './report-fault-tolerance.ts';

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
    budget: CallBudget,
  ): Promise<StoredMembership> {
    const runtime = this.#runtime;
    checkNode(runtime.host.network, nodeId, address);
    checkedMetadata(metadata ?? null);
    this.#requireLeader();
    const { instanceId } = await checkAdmission(runtime, { nodeId, address }, budget);
    const stored = await this.#change(budget, () => {
      const known = runtime.status.membership.membership.nodes.get(nodeId);
      const node = basicNode({ addr: address, metadata: metadata ?? known?.metadata }, instanceId);
      // The node itself said that it is the known member: it may have moved to another address.
      return { type: known === undefined ? 'add-nodes' : 'set-nodes', nodes: new Map([[nodeId, node]]) };
    });
    if (isBlocking && nodeId !== runtime.host.nodeId) {
      await catchUp(runtime, nodeId, budget);
    }
    return stored;
  }

  /**
   * While another change is under way nothing is appended: this one waits for its turn. So it does for members whose
   * answers may only be late.
   */
  async #change(
    budget: CallBudget,
    makeChange: () => MembershipChange,
    manner: ChangeManner = {},
  ): Promise<StoredMembership> {
    const runtime = this.#runtime;
    const { clock, config } = runtime.host;
    const patientUntilMs = clock.nowMs() + config.electionTimeoutMaxMs;
    let isForAnswers = false;
    const mayRetry = (error: unknown): boolean => {
      isForAnswers = error instanceof MembershipError && error.refusal?.code === 'no-majority';
      if (isForAnswers) {
        return clock.nowMs() < patientUntilMs;
      }
      return ConsensusError.is(error) && error.code === 'CHANGE_IN_PROGRESS';
    };
    // A node that leads no more says so at once, and does not do it when it leads again.
    const hasNews = (): boolean => !isCoreLeader(runtime) || (!isForAnswers && !runtime.status.isChanging);
    const stored = await retry({ runtime, budget, mayRetry, hasNews }, async () => {
      this.#requireLeader();
      return await runtime.group.changes.changeMembership(makeChange(), manner, budget.rest);
    });
    reportSpareVoters(runtime);
    return stored;
  }

  #requireLeader(): void {
    if (!isCoreLeader(this.#runtime)) {
      throw notLeaderError(this.#runtime);
    }
  }

  #budget(options: CallOptions, names?: OptionNames<CallOptions>): CallBudget {
    const { clock, config } = this.#runtime.host;
    return new CallBudget(clock, options, config.proposeTimeoutMs, names);
  }
}
