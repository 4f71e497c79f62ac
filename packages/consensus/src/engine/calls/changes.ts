/** Pending membership changes and leadership transfers. */

import type { TimeLimit } from '../../base/deadline.ts';
import { roundTripNodes } from '../../codec/membership-bytes.ts';
import type { Effect } from '../../core/effect.ts';
import { frozen } from '../../core/frozen.ts';
import type { NodeId } from '../../core/ids.ts';
import type { Input } from '../../core/input.ts';
import type { BasicNode, MembershipChange, StoredMembership } from '../../core/membership/membership.ts';
import type { CallKind, Calls } from './calls.ts';
import { rejectionError } from './rejection-error.ts';

export interface ChangesDeps {
  readonly nodeId: NodeId;
  readonly calls: Calls;
  /** Queues an input for the Raft core. */
  readonly post: (input: Input) => void;
}

/** Options that control a membership change. */
export interface ChangeManner {
  /** If true, voters that leave the voter set stay as learners. Default: false, which removes them. */
  readonly retain?: boolean | undefined;
  /**
   * If true, the change is made even if the responsive nodes are not a majority of the new voters. No writes or further
   * changes are then possible until enough voters return. Default: false, which rejects such a change.
   */
  readonly force?: boolean | undefined;
}

/**
 * The call kinds for membership changes and leadership transfers. A change may be in the log as soon as it is posted,
 * so its outcome is unknown if the caller stops waiting.
 */
const MEMBERSHIP: CallKind = Object.freeze({ what: 'the membership change', mayHaveEffect: true, countedAs: 'change' });
const TRANSFER: CallKind = Object.freeze({ what: 'the leadership transfer', mayHaveEffect: true, countedAs: 'change' });

export class Changes {
  readonly #deps: ChangesDeps;

  constructor(deps: ChangesDeps) {
    this.#deps = deps;
  }

  changeMembership(
    change: MembershipChange,
    { retain = false, force = false }: ChangeManner,
    options: TimeLimit,
  ): Promise<StoredMembership> {
    const input = {
      type: 'change-membership',
      change: roundTripChange(change),
      retain,
      needsMajority: !force,
    } as const;
    return this.#submit(MEMBERSHIP, options, (id) => ({ ...input, id }));
  }

  initialize(nodes: ReadonlyMap<NodeId, BasicNode>, options: TimeLimit): Promise<StoredMembership> {
    const members = frozen(roundTripNodes(nodes));
    return this.#submit(MEMBERSHIP, options, (id) => ({ type: 'initialize', id, nodes: members }));
  }

  transfer(to: NodeId | null, options: TimeLimit): Promise<void> {
    return this.#submit(TRANSFER, options, (id) => ({ type: 'transfer', id, to }));
  }

  onEffect(
    effect: Extract<
      Effect,
      { type: 'membership-changed' | 'membership-rejected' | 'transfer-done' | 'transfer-rejected' }
    >,
  ): void {
    const { calls, nodeId } = this.#deps;
    if (effect.type === 'membership-changed') {
      calls.resolve(effect.id, effect.result);
    } else if (effect.type === 'transfer-done') {
      calls.resolve(effect.id, undefined);
    } else {
      calls.reject(effect.id, rejectionError(effect.rejection, nodeId));
    }
  }

  /** Ends the pending membership changes with an unknown outcome, because the next leader may still commit them. */
  onLeadershipLost(): void {
    const reason = 'the node lost its leadership before the membership change was committed';
    this.#deps.calls.abandonAll(MEMBERSHIP, reason);
  }

  #submit<T>(kind: CallKind, options: TimeLimit, makeInput: (id: number) => Input): Promise<T> {
    const { calls, post } = this.#deps;
    return calls.wait(kind, options, ({ id }) => post(makeInput(id)));
  }
}

/**
 * Encodes and decodes the nodes of a change, to detect invalid data before it is appended. A membership entry that
 * cannot be decoded would stop every node.
 */
function roundTripChange(change: MembershipChange): MembershipChange {
  if ('nodes' in change) {
    return { ...change, nodes: frozen(roundTripNodes(change.nodes)) };
  }
  return 'changes' in change ? { ...change, changes: change.changes.map(roundTripChange) } : change;
}
