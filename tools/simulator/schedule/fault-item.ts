/** The format of a fault schedule. It is plain data, so that it can be stored, edited and shrunk. */

import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { FailingOperation } from '../../../packages/testing/src/simulated/disk/disk-conditions.ts';
import type { LinkCondition } from '../../../packages/testing/src/simulated/network/link.ts';
import type { TailFault } from '../../../packages/testing/test/support/disk-damage.ts';
import type { Claim } from '../cluster/non-member.ts';

/**
 * Selects a node by ID, or the current leader, a running node other than the leader, or any running node. The choice
 * among several candidates is determined by the seed and the item's ID.
 */
export type Target = NodeId | 'leader' | 'follower' | 'any';

/** Selects links: all of them, or those from, to, or from and to the given nodes. */
export type LinkSelection =
  | { readonly type: 'all' }
  | { readonly type: 'from' | 'to' | 'both'; readonly targets: readonly Target[] }
  /** Both directions between two nodes. */
  | { readonly type: 'between'; readonly a: Target; readonly b: Target };

/**
 * - `repeat`: replays a message between two nodes.
 * - `forge`: sends a modified copy of such a message from a non-member.
 * - `ask`: sends requests from a non-member, and undecodable requests from a member.
 */
export const HOSTILE_ACTS = ['repeat', 'forge', 'ask'] as const;

export type HostileAct = (typeof HOSTILE_ACTS)[number];

/** A fault or an operator action. */
export type FaultAction =
  /** Applies a condition to the selected links. */
  | { readonly type: 'link'; readonly links: LinkSelection; readonly condition: LinkCondition; readonly forMs: number }
  /** Disconnects one side from the other nodes. With `isOneWay`, only its outgoing messages are dropped. */
  | {
      readonly type: 'partition';
      readonly side: readonly Target[];
      readonly isOneWay: boolean;
      readonly forMs: number;
    }
  /** Alternately cuts and restores the links. */
  | { readonly type: 'flap'; readonly links: LinkSelection; readonly periodMs: number; readonly forMs: number }
  /**
   * Kills the process, immediately or after `afterCalls` disk and network calls. With `downMs: null`, it is never
   * restarted. Its last messages are delayed by up to `lateMs`.
   */
  | {
      readonly type: 'crash';
      readonly target: Target;
      readonly afterCalls: number;
      readonly downMs: number | null;
      readonly lateMs?: number;
    }
  /** Shuts the process down gracefully and restarts it. */
  | { readonly type: 'restart'; readonly target: Target; readonly downMs: number }
  /** Kills the processes simultaneously and restarts them at new addresses. */
  | { readonly type: 'move'; readonly targets: readonly Target[]; readonly downMs: number }
  /** Blocks the event loop. */
  | { readonly type: 'stall'; readonly target: Target; readonly forMs: number }
  | {
      readonly type: 'slow-apply';
      readonly target: Target;
      readonly msPerEntry: number;
      readonly isBlocking: boolean;
      readonly forMs: number;
    }
  | { readonly type: 'clock-rate'; readonly target: Target; readonly rate: number }
  | { readonly type: 'clock-jump'; readonly target: Target; readonly byMs: number }
  | { readonly type: 'disk-slow'; readonly target: Target; readonly extraMs: number; readonly forMs: number }
  | { readonly type: 'disk-full'; readonly target: Target; readonly forMs: number }
  /** Makes several disks report low free space, so that writes must be rejected before the disks are full. */
  | { readonly type: 'disk-low'; readonly targets: readonly Target[]; readonly forMs: number }
  | {
      readonly type: 'disk-fail';
      readonly target: Target;
      readonly operation: FailingOperation;
      readonly after: number;
    }
  /** Flips a bit of stored data, and restarts the process so that it reads the data. */
  | { readonly type: 'bit-flip'; readonly target: Target; readonly downMs: number }
  /** Kills the process and wipes its disk. The node restarts with its old ID. */
  | { readonly type: 'disk-loss'; readonly target: Target; readonly downMs: number; readonly lateMs?: number }
  /** The process dies, and the last writes to its log are corrupted or lost, although they were acknowledged. */
  | { readonly type: 'tail-loss'; readonly target: Target; readonly fault: TailFault; readonly downMs: number }
  /** The disk of a follower is copied. After `forMs`, the node is restarted with that copy. */
  | { readonly type: 'rollback'; readonly target: Target; readonly forMs: number }
  /** Makes the node's state diverge in a way that no response reveals. */
  | { readonly type: 'wrong-state'; readonly target: Target }
  /** A non-member sends this claim to the node, with a term `ahead` of the node's. */
  | { readonly type: 'non-member'; readonly target: Target; readonly claim: Claim; readonly ahead: number }
  /** An eavesdropper performs the act `count` times at once. */
  | { readonly type: 'hostile'; readonly target: Target; readonly act: HostileAct; readonly count: number }
  /**
   * Charges CPU time for messages and entries, and offers `times` as many writes as can be applied. See `overload.ts`
   * for the properties that must hold.
   */
  | {
      readonly type: 'overload';
      readonly msPerMessage: number;
      readonly msPerApply: number;
      readonly times: number;
      readonly forMs: number;
    }
  /** Operator actions. */
  | { readonly type: 'add-node'; readonly isVoter: boolean }
  | { readonly type: 'promote' }
  | { readonly type: 'demote'; readonly target: Target }
  | { readonly type: 'remove'; readonly target: Target }
  | { readonly type: 'add-again' }
  | { readonly type: 'replace'; readonly target: Target }
  | { readonly type: 'transfer'; readonly to: Target | null }
  | { readonly type: 'elect'; readonly target: Target }
  | { readonly type: 'snapshot'; readonly target: Target }
  | { readonly type: 'purge'; readonly target: Target }
  /** Makes clients abort more of their calls. */
  | { readonly type: 'impatience'; readonly rate: number; readonly forMs: number };

/** A fault and its time. */
export interface FaultItem {
  /** Seeds the item's random choices, so that they do not depend on the other items. */
  readonly id: number;
  /** The time from the start of the fault phase. */
  readonly atMs: number;
  readonly action: FaultAction;
}

/** A fault at the `visit`th time that a workload's script reaches `point`. `atMs` only records when that was. */
export interface ScriptedItem extends Omit<FaultItem, 'action'> {
  readonly action: {
    readonly type: 'scripted';
    readonly point: string;
    readonly visit: number;
    readonly fault: unknown;
  };
}

export type ScheduleItem = FaultItem | ScriptedItem;

export function isTimed(item: ScheduleItem): item is FaultItem {
  return item.action.type !== 'scripted';
}

/** The values of `--faults`. Each name also seeds the draws for its kind, so renaming one changes the runs. */
export const FAULT_KINDS = [
  'loss',
  'delay',
  'duplicate',
  'reorder',
  'partition',
  'one-way',
  'partial',
  'flap',
  'crash',
  'restart',
  'stall',
  'slow-apply',
  'clock',
  'disk-slow',
  'disk-full',
  'disk-fail',
  'bit-flip',
  'disk-loss',
  'membership',
  'transfer',
  'elect',
  'snapshot',
  'impatience',
  'wrong-state',
  'non-member',
  'move',
  'disk-low',
  'hostile',
  'overload',
  'tail-loss',
  'rollback',
] as const;

/** A kind of fault. */
export type FaultKind = (typeof FAULT_KINDS)[number];

/** Faults that can cost a node its data, so the cluster needs a quorum without that node. */
export const DESTRUCTIVE_KINDS: ReadonlySet<FaultKind> = new Set([
  'bit-flip',
  'disk-loss',
  'disk-fail',
  'disk-full',
  'wrong-state',
  'tail-loss',
  'rollback',
]);
