/** The read-only view of a node that oracles receive. */
import type { Entry } from '../../../packages/consensus/src/core/entry.ts';
import type { LogId, LogIndex, NodeId, Term } from '../../../packages/consensus/src/core/ids.ts';
import type { StoredMembership } from '../../../packages/consensus/src/core/membership/membership.ts';
import type { RoleName } from '../../../packages/consensus/src/core/role/role.ts';
import type { CoreState } from '../../../packages/consensus/src/core/state.ts';
import type { LogImage } from './log-image.ts';

/** A leader's replication progress for one peer. */
export interface ProgressView {
  readonly epoch: number;
  readonly matchIndex: LogIndex;
}

export interface RoleView {
  readonly name: RoleName;
  readonly leader?: { readonly progress: ReadonlyMap<NodeId, ProgressView> };
}

/** The part of the core's state that oracles need. */
export interface CoreView {
  readonly hardState: { readonly term: Term; readonly votedFor: NodeId | null };
  readonly role: RoleView;
  readonly leaderId: NodeId | null;
  /** The known leader of the current term, even if it has not been heard from recently. */
  readonly termLeaderId: NodeId | null;
  readonly commitIndex: LogIndex;
  readonly applied: LogId;
  readonly durableIndex: LogIndex;
  readonly snapshot: LogId;
  readonly log: { readonly purged: LogId; readonly lastIndex: LogIndex; termAt(index: LogIndex): Term | null };
  readonly membership: { readonly committed: StoredMembership; readonly effective: StoredMembership };
}

export interface NodeView {
  readonly id: NodeId;
  /** Incremented on every process start. */
  readonly incarnation: number;
  /** Incremented whenever the disk is replaced or rolled back, which makes this a different voter with the same ID. */
  readonly diskNumber: number;
  /** Number of times that the tail of the log was corrupted. The term and vote must survive that. */
  readonly tailLosses: number;
  /** The last index that the store has durably purged. Unlike `disk`, it is exact even if the log cannot be read. */
  readonly purgedIndex: LogIndex;
  /** `null` while no process is running, or while it is opening its stores. */
  readonly core: CoreView | null;
  /** The remaining time, on its own clock, for which the node has promised a leader not to vote. At most 0 if none. */
  readonly promiseLeftMs: number;
  /** The log with all issued writes applied. */
  readonly log: LogImage;
  /** The node's wall clock, and how far it is ahead of the true time. */
  readonly clock: { readonly wallMs: number; readonly aheadMs: number };
  /** The durable part of the log. */
  readonly disk: LogImage;
}

/** An applied entry and the state machine's response. */
export interface AppliedEntry {
  readonly entry: Entry;
  readonly response: unknown;
}

/** Formats the state of a core as one line of a trace. */
export function describeCore(core: CoreState): string {
  const { membership } = core.membership.effective;
  const sets = membership.configs.map((config) => `{${config.join(',')}}`).join('+');
  const { term, votedFor } = core.hardState;
  return (
    `${core.role.name} term ${term} vote ${String(votedFor)} leader ${String(core.leaderId)} last ${core.log.lastIndex} ` +
    `durable ${core.durableIndex} commit ${core.commitIndex} applied ${core.applied.index} snapshot ${core.snapshot.index} ` +
    `purged ${core.log.purged.index} voters ${sets} members {${[...membership.nodes.keys()].join(',')}}`
  );
}

/** Returns the fields that the oracles inspect. If none of them has changed, there is nothing to check. */
export function observedFields(core: CoreState): readonly unknown[] {
  return [
    core.hardState,
    core.role,
    core.commitIndex,
    core.log.lastIndex,
    core.log.purged,
    core.durableIndex,
    core.applied,
    core.snapshot,
    core.membership.effective,
    core.membership.committed,
  ];
}
