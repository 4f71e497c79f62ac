/** Changes of the cluster, called on any node and done by the one that leads. */

import { CALL_OPTIONS, type CallOptions, Deadline } from '../base/call-options.ts';
import { ConsensusError } from '../base/errors.ts';
import type { OptionNames } from '../base/option-names.ts';
import { acceptClockJump } from '../cluster/accept-risk.ts';
import { type AddLearnerOptions, Members, type RemoveMemberOptions } from '../cluster/members.ts';
import type { JsonValue } from '../core/membership/membership.ts';
import type { PendingOptions } from '../engine/calls.ts';
import type { Runtime } from '../engine/runtime.ts';
import type { ChangeMembershipOptions } from '../node/raft-calls.ts';
import { Trigger } from '../node/trigger.ts';
import { type ChangeArgs, type ChangeCall, type ChangeName, changeCall } from './change-call.ts';
import { isCoreLeader } from './leadership.ts';
import { retry } from './retry.ts';

type Changes = {
  readonly [Name in ChangeName]: (...given: readonly never[]) => Promise<unknown>;
};

/** Of all changes; whoever leads knows which of them go with which. */
export type ChangeOptions = AddLearnerOptions & RemoveMemberOptions & ChangeMembershipOptions;

const OPTIONS: OptionNames<ChangeOptions> = {
  ...CALL_OPTIONS,
  metadata: true,
  blocking: 'flag?',
  force: 'flag?',
  retain: 'flag?',
};

const NOTHING = new Uint8Array(0);

/** @internal */
export class ClusterChanges {
  readonly #runtime: Runtime;
  readonly #changes: Changes;

  constructor(runtime: Runtime) {
    const members = new Members(runtime);
    const trigger = new Trigger(runtime);
    this.#runtime = runtime;
    this.#changes = {
      addLearner: members.addLearner.bind(members),
      addVoter: members.addVoter.bind(members),
      changeMembership: members.replaceVoters.bind(members),
      removeMember: members.remove.bind(members),
      transferLeadership: trigger.transferLeadership.bind(trigger),
      acceptClockJump: (options: CallOptions) => acceptClockJump(runtime, options),
    };
  }

  /** Resolves when it is done, here or elsewhere. While there is no leader, it is asked again until the deadline. */
  async make(name: ChangeName, args: ChangeArgs, options: ChangeOptions): Promise<void> {
    const runtime = this.#runtime;
    if (isCoreLeader(runtime)) {
      await this.#run(name, args, options);
      return;
    }
    const { clock, config } = runtime.context;
    const budget = new Deadline(clock, options, config.proposeTimeoutMs, OPTIONS);
    const call = changeCall(name, args, options);
    await retry({ runtime, budget, mayRetry: isNotLeading }, () => this.answer(call, budget.rest));
  }

  /** One attempt. @throws NotLeaderError when there is no leader that it could be handed on to */
  async answer(call: ChangeCall, options: PendingOptions): Promise<void> {
    if (isCoreLeader(this.#runtime)) {
      await this.#run(call.name, call.args, { ...call.options, ...options });
      return;
    }
    // A cast: it is JSON, which the compiler does not see of an interface.
    const asked = call as unknown as JsonValue;
    await this.#runtime.forwarder.relay(
      (timeoutMs: number) => ({ type: 'call', call: asked, payload: NOTHING, timeoutMs }),
      options,
    );
  }

  has(name: unknown): name is ChangeName {
    return typeof name === 'string' && Object.hasOwn(this.#changes, name);
  }

  async #run(name: ChangeName, args: ChangeArgs, options: CallOptions): Promise<void> {
    // A cast: the methods check what they are given, as they do for callers that write JavaScript.
    const change = this.#changes[name] as (...given: readonly unknown[]) => Promise<unknown>;
    await change(...args, options);
  }
}

function isNotLeading(error: unknown): boolean {
  return ConsensusError.is(error) && error.code === 'NOT_LEADER';
}
