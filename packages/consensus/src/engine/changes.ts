/** Membership changes and leadership transfers that wait for their outcome. */

import { roundTripNodes } from '../codec/membership-bytes.ts';
import type { Effect } from '../core/effect.ts';
import { frozen } from '../core/frozen.ts';
import type { NodeId } from '../core/ids.ts';
import type { Input } from '../core/input.ts';
import type { BasicNode, MembershipChange, StoredMembership } from '../core/membership/membership.ts';
import type { CallKind, Calls, PendingOptions } from './calls.ts';
import { rejectionError } from './rejection-error.ts';

export interface ChangesParts {
  readonly nodeId: NodeId;
  readonly calls: Calls;
  readonly post: (input: Input) => void;
}

/** How a membership is changed. */
export interface ChangeManner {
  /** Voters that leave stay as learners. Default false: they are removed. */
  readonly retain?: boolean | undefined;
  /**
   * Change the voters also when those that answer are no majority of the new ones. Then nothing can be written or changed
   * before others are back. Default false: it is refused.
   */
  readonly force?: boolean | undefined;
}

/** Once posted, an unanswered change may be in the log: whoever stops waiting does not know. */
const MEMBERSHIP: CallKind = Object.freeze({ what: 'the membership change', mayHaveEffect: true, countedAs: 'change' });
const TRANSFER: CallKind = Object.freeze({ what: 'the leadership transfer', mayHaveEffect: true, countedAs: 'change' });

export class Changes {
  readonly #parts: ChangesParts;

  constructor(parts: ChangesParts) {
    this.#parts = parts;
  }

  changeMembership(
    change: MembershipChange,
    { retain = false, force = false }: ChangeManner,
    options: PendingOptions,
  ): Promise<StoredMembership> {
    const asked = { type: 'change-membership', change: changeAsRead(change), retain, needsMajority: !force } as const;
    return this.#ask(MEMBERSHIP, options, (id) => ({ ...asked, id }));
  }

  initialize(nodes: ReadonlyMap<NodeId, BasicNode>, options: PendingOptions): Promise<StoredMembership> {
    const members = frozen(roundTripNodes(nodes));
    return this.#ask(MEMBERSHIP, options, (id) => ({ type: 'initialize', id, nodes: members }));
  }

  transfer(to: NodeId | null, options: PendingOptions): Promise<void> {
    return this.#ask(TRANSFER, options, (id) => ({ type: 'transfer', id, to }));
  }

  onEffect(
    effect: Extract<
      Effect,
      { type: 'membership-changed' | 'membership-rejected' | 'transfer-done' | 'transfer-rejected' }
    >,
  ): void {
    const { calls, nodeId } = this.#parts;
    if (effect.type === 'membership-changed') {
      calls.resolve(effect.id, effect.result);
    } else if (effect.type === 'transfer-done') {
      calls.resolve(effect.id, undefined);
    } else {
      calls.reject(effect.id, rejectionError(effect.rejection, nodeId));
    }
  }

  /** A change that was appended may still be committed by the next leader. */
  onLeadershipLost(): void {
    const reason = 'the node lost its leadership before the membership change was committed';
    this.#parts.calls.abandonAll(MEMBERSHIP, reason);
  }

  #ask<T>(awaited: CallKind, options: PendingOptions, makeInput: (id: number) => Input): Promise<T> {
    const { calls, post } = this.#parts;
    return calls.wait(awaited, options, ({ id }) => post(makeInput(id)));
  }
}

/** With what a disk or a peer makes of its nodes: an entry that can't be read again would end the cluster. */
function changeAsRead(change: MembershipChange): MembershipChange {
  if ('nodes' in change) {
    return { ...change, nodes: frozen(roundTripNodes(change.nodes)) };
  }
  return 'changes' in change ? { ...change, changes: change.changes.map(changeAsRead) } : change;
}
