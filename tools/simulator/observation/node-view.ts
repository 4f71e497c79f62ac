/** What the oracles see of a node. Looking changes nothing. */
import type { Entry } from '../../../packages/consensus/src/core/entry.ts';
import type { LogId, LogIndex, NodeId, Term } from '../../../packages/consensus/src/core/ids.ts';
import type { StoredMembership } from '../../../packages/consensus/src/core/membership/membership.ts';
import type { RoleName } from '../../../packages/consensus/src/core/role/role.ts';
import type { LogImage } from './log-image.ts';

/** What a leader thinks of a peer. */
export interface ProgressView {
  readonly epoch: number;
  readonly matchIndex: LogIndex;
}

export interface RoleView {
  readonly name: RoleName;
  readonly leader?: { readonly progress: ReadonlyMap<NodeId, ProgressView> };
}

/** The state of the core, as far as an oracle needs it. */
export interface CoreView {
  readonly hardState: { readonly term: Term; readonly votedFor: NodeId | null };
  readonly role: RoleView;
  readonly leaderId: NodeId | null;
  /** Who leads this term, as far as it knows; also when it heard nothing of it for long. */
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
  /** Counts the starts: a new process remembers only what is on its disk. */
  readonly life: number;
  /** Counts the disks: a node with an empty disk is another node under an old name. */
  readonly diskNumber: number;
  /** Counts how often the end of the log was corrupted. The term and vote must survive that. */
  readonly tailLosses: number;
  /** `null` while no process runs, or it is still opening its stores. */
  readonly core: CoreView | null;
  /** For how long the node has promised to a leader to vote for nobody, ms by its clock; 0 or less when it is free. */
  readonly quietMs: number;
  /** What the process has handed to its store. */
  readonly log: LogImage;
  /** What its wall clock says, and by how much that is more than the true time. */
  readonly clock: { readonly wallMs: number; readonly aheadMs: number };
  /** What is certainly on the disk. */
  readonly disk: LogImage;
}

/** An entry and what the state machine made of it. */
export interface AppliedEntry {
  readonly entry: Entry;
  readonly response: unknown;
}
